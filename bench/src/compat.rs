//! The released names of renamed items. Nothing else in the workspace may use them.

pub(crate) mod functions;

weir_core::internal::renamed_items! {
    pub(crate) mod cpu in crate::cpu { type Share = Utilization; }
    pub(crate) mod harness_mirror in crate::harness::mirror {
        type Hand = ManualFeed;
        type Mirrored = LocalMirror;
    }
    pub(crate) mod harness_processes in crate::harness::processes {
        type Common = ClusterSetup;
        type Place = ShardPosition;
    }
    pub(crate) mod harness_report in crate::harness::report { type Ranks = SortedSamples; }
    pub(crate) mod harness_scripted in crate::harness::scripted {
        type Expected = StreamVerifier;
        type Scripted = ScriptedUpstream;
        type Shape = CollectionShape;
    }
    pub(crate) mod harness_server in crate::harness::server {
        type Served = ServerFixture;
        type Weir = WeirServer;
    }
    pub(crate) mod harness_simulated in crate::harness::simulated {
        type Files = TempDir;
        type Origin = UpstreamAccess;
        type Simulated = SimulatedUpstream;
    }
    pub(crate) mod load in crate::load {
        use decode as reading;
        use report::compare;
        use watchers as audience;
    }
    pub(crate) mod load_check in crate::load::check {
        type Truth = ExpectedState;
        type Write = AcknowledgedWrite;
        use Violation as Wrong;
        use WatchStart as WatchBegin;
    }
    pub(crate) mod load_client in crate::load::client {
        type Answer = ApiResponse;
        type Ask = ApiRequest;
        type Body = ResponseBody;
        type Client = LoadClient;
        type Manner = ClientOptions;
        const ANSWER_LIMIT: std::time::Duration = RESPONSE_TIMEOUT;
        use HttpVersion as Wire;
        use media_types as forms;
    }
    pub(crate) mod load_collection in crate::load::collection { use ResourceKind as Kind; }
    pub(crate) mod load_decode in crate::load::decode {
        type ItemRead = DecodedItem;
        type Lines = LineBuffer;
        type ListRead = DecodedList;
        type Memo = EventCache;
        type ObjectRead = DecodedObject;
        use DecodeError as ReadError;
    }
    pub(crate) mod load_fill in crate::load::fill { type Filled = FillSummary; }
    pub(crate) mod load_latency in crate::load::latency { type Ranks = Percentiles; }
    pub(crate) mod load_lists in crate::load::lists {
        type Unknown = UnknownValue;
        use BeforeList as Between;
        use ListConsistency as Version;
        use ListEncoding as Form;
        use ListShape as Shape;
    }
    pub(crate) mod load_measure in crate::load::measure { use Scenario as Measure; }
    pub(crate) mod load_report in crate::load::report { type Second = TimelinePoint; }
    pub(crate) mod load_run in crate::load::run { type Writes = WriteTarget; }
    pub(crate) mod load_schedule in crate::load::schedule {
        use AchievedFraction as Held;
        use InvalidRate as NoRate;
    }
    pub(crate) mod load_servers in crate::load::servers {
        type NoProcess = ProcessError;
        type Reading = UsageSnapshot;
        type Used = ProcessUsage;
    }
    pub(crate) mod load_target in crate::load::target {
        use AllowedTargets as Reach;
        use TargetSource as Source;
    }
    pub(crate) mod load_watchers in crate::load::watchers {
        type Audience = WatcherGroup;
        type Flow = WriteFlow;
        type Mix = WriteMix;
        type Watch = WatchSpec;
        use SyncMode as Begin;
    }
    pub(crate) mod load_watches in crate::load::watches {
        use UnknownWatchScope as UnknownWatch;
        use WatchScope as Watched;
    }
    pub(crate) mod memory in crate::memory { use Megabytes as Mega; }
    pub(crate) mod root in crate::harness {
        use client;
        use growth;
        use pods;
        use processes;
        use report;
        use scripted;
        use server as served;
        use simulated;
    }
}
