//! The released names and signatures of functions and methods.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use hyper::body::Incoming;
use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::internal::renamed_methods;
use weir_core::mirror::MirrorSpec;
use weir_core::{MirrorId, ObjectKey, ResourceVersion, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::peer::PeerPort;
use weir_proxy::hub::fanout::Fanout;
use weir_proxy::response::body::ProxyBody;
use weir_proxy::shards::snapshot::Snapshot;
use weir_upstream::Upstream;

use crate::harness::client::{Client, Dialer};
use crate::harness::mirror::LocalMirror;
use crate::harness::pods::PodMirror;
use crate::harness::processes::{ClusterSetup, ProxyNode, ShardNode, ShardPosition};
use crate::harness::report::{Table, Verdict};
use crate::harness::scripted::StreamVerifier;
use crate::harness::server::WeirServer;
use crate::harness::simulated::UpstreamAccess;
use crate::load::check::{ExpectedState, Violation, WatchCheck};
use crate::load::client::{ClientOptions, LoadClient, RequestError, ResponseBody};
use crate::load::collection::ResourceKind;
use crate::load::decode::{DecodeError, DecodedList, Event};
use crate::load::latency::{Latency, Percentiles};
use crate::load::report::Row;
use crate::load::run::{Endpoint, Outcome, RunError, Tally};
use crate::load::schedule::{AchievedFraction, Schedule};
use crate::load::servers::{ProcessError, ProcessUsage, ServerPid, UsageSnapshot};
use crate::load::target::{Target, TargetError};
use crate::load::watchers::WriteFlow;
use crate::load::writer::{Patch, Writer};

renamed_methods! {
    impl ExpectedState {
        fn wrote(&mut self, key: &ObjectKey, rv: ResourceVersion) = record_write;
        fn forget(&mut self, key: &ObjectKey) = exclude;
        fn from(&self) -> ResourceVersion = listed_at;
    }
    impl WatchCheck {
        fn begin_again(&mut self) = restart;
        fn take_list(&mut self, list: DecodedList) = record_list;
        fn take(&mut self, event: &Event) -> Result<(), Violation> = record;
    }
    impl LoadClient {
        fn manner(&self) -> ClientOptions = options;
        fn hang_up(&self) = disconnect;
    }
    impl ResponseBody { async fn all(self) -> Result<(Bytes, u64), RequestError> = read_to_end; }
    impl Latency { fn ranks(&self) -> Percentiles = percentiles; }
    impl Row { fn hold(&mut self, held: AchievedFraction) = set_achieved; }
    impl Endpoint {
        fn reading(&self) -> Result<UsageSnapshot, ProcessError> = usage_snapshot;
        async fn truth(&self, client: &LoadClient, kind: ResourceKind)
            -> Result<ExpectedState, RunError> = expected_state;
        async fn truth_or_empty(&self, client: &LoadClient, kind: ResourceKind)
            -> Result<ExpectedState, RunError> = expected_state_or_empty;
        fn wrong(&self, what: &str, wrong: Violation) -> RunError = violation_error;
        fn unreadable(&self, what: &str, source: DecodeError) -> RunError = decode_error;
    }
    impl Tally {
        fn take(&mut self, outcome: Outcome) = record;
        fn answered(&mut self, latency: Duration, at: Instant) = record_response;
        fn failed(&mut self, error: &RequestError) = record_failure;
        fn held(&self, schedule: &Schedule) -> AchievedFraction = achieved;
    }
    impl Schedule {
        fn began(&self) -> Instant = started_at;
        fn held(&self, came: Vec<Duration>, fastest: Duration) -> AchievedFraction = achieved;
    }
    impl ServerPid { fn used(self) -> Result<ProcessUsage, ProcessError> = usage; }
    impl Target { fn as_token(&self, token: &str) -> Result<Self, TargetError> = with_token; }
    impl WriteFlow { fn of_all(writer: &Writer) -> Self = all_objects; }
    impl Writer {
        async fn write_to(&self, (key, patch): (&ObjectKey, Patch), number: u64, due: Instant)
            -> Result<ResourceVersion, RequestError> = patch_object(key, patch, number, due);
        async fn judge(&self, check: impl Fn(&ExpectedState) -> Result<(), Violation>)
            -> Result<(), Violation> = verify;
    }
    impl Client { async fn ask(&mut self, path: &str) -> anyhow::Result<Response<Incoming>> = send; }
    impl LocalMirror {
        fn watch(
            &self,
            pods: &PodMirror,
            (interest, after): (&Arc<Interest>, ResourceVersion),
            initial: Option<Snapshot>
        ) -> ProxyBody = watch_body(pods, interest, after, initial);
    }
    impl ShardPosition {
        fn bind_behind(self, common: &ClusterSetup, feed: SocketAddr)
            -> anyhow::Result<PeerPort> = bind_ranked_after;
    }
    impl ShardNode {
        async fn start(
            common: &ClusterSetup,
            (place, port): (ShardPosition, PeerPort),
            nodes: &[SocketAddr],
            lifecycle: &Lifecycle
        ) -> anyhow::Result<Self> = launch(common, place, port, nodes, lifecycle);
    }
    impl ProxyNode {
        async fn start(common: &ClusterSetup, (shards, nodes): (usize, &[SocketAddr]), lifecycle: &Lifecycle)
            -> anyhow::Result<Self> = launch(common, shards, nodes, lifecycle);
        fn heard(&self) -> u64 = heartbeats;
    }
    impl Table {
        fn bound(&mut self, what: &str, (measured, bound): (&str, &str), verdict: Verdict)
            -> anyhow::Result<()> = check(what, measured, bound, verdict);
    }
    impl StreamVerifier { fn take(&mut self, piece: &[u8]) -> anyhow::Result<u64> = verify; }
    impl WeirServer {
        async fn start(
            origin: &UpstreamAccess,
            ids: &[MirrorId],
            (shards, bounds): (usize, WindowBounds),
            lifecycle: &Lifecycle
        ) -> anyhow::Result<Self> = launch(origin, ids, shards, bounds, lifecycle);
    }
    impl UpstreamAccess {
        async fn reach(&self, lifecycle: &Lifecycle) -> anyhow::Result<Upstream> = connect;
    }
}

#[doc(hidden)]
pub mod mirrored {
    use super::{Arc, Fanout, Interest, MirrorSpec, ProxyBody, ResourceVersion, Snapshot};
    pub use crate::harness::mirror::*;

    #[doc(hidden)]
    #[deprecated = "use `watch_body`"]
    pub fn watch_of(
        fanout: &Arc<Fanout>,
        spec: &Arc<MirrorSpec>,
        (interest, after): (&Arc<Interest>, ResourceVersion),
        initial: Option<Snapshot>,
    ) -> ProxyBody {
        watch_body(fanout, spec, interest, after, initial)
    }
}

#[doc(hidden)]
impl Row {
    #[deprecated = "use `Endpoint::row`"]
    pub fn of(endpoint: &Endpoint, tally: &Tally, before: &UsageSnapshot) -> Result<Self, ProcessError> {
        endpoint.row(tally, before)
    }
}

#[doc(hidden)]
impl Endpoint {
    #[deprecated = "use `run_schedule`"]
    pub async fn paced<T, F>(
        &self,
        schedule: Schedule,
        ask: impl FnMut(u64, Instant) -> F,
        take: impl FnMut(T),
    ) -> Result<(), RunError>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, RunError>> + Send + 'static,
    {
        self.run_schedule(schedule, ask, take).await
    }
}

#[doc(hidden)]
impl Writer {
    #[deprecated = "use `with_expected`"]
    pub fn with_truth<T>(&self, look: impl FnOnce(&ExpectedState) -> T) -> T {
        self.with_expected(look)
    }
}

// The released type had these auto traits. Its TLS configuration never changes.
impl std::panic::UnwindSafe for Dialer {}
impl std::panic::RefUnwindSafe for Dialer {}
