//! Every public path and method of release 0.1 still resolves. This file only has to compile, and it is the
//! only one that may use the released names of renamed items.

#![expect(unused_imports, reason = "importing is the test")]

/// Names methods without calling them. Generic ones are left out, because they need type arguments.
macro_rules! methods {
    ($type:ty: $($method:ident)+) => {
        $(const _: () = { let _ = <$type>::$method; };)+
    };
}

mod bench_client {
    use weir_bench::client::{Client, Dialer, Protocol, is_mirrored};
    methods!(Client: get ask share);
    methods!(Dialer: new connect);
}

mod bench_cpu {
    use weir_bench::cpu::{Share, used};
    methods!(Share: of beyond is_below);
}

mod bench_growth {
    use weir_bench::growth::exponent;
}

mod bench_load_audience {
    use weir_bench::load::audience::{Audience, Begin, Flow, Mix, Watch};
    methods!(Audience: open rows deliveries);
    methods!(Flow: of_all);
    methods!(Mix: weight);
    methods!(Watch: new);
}

mod bench_load_check {
    use weir_bench::load::check::{Freshness, Truth, WatchBegin, WatchCheck, Write, Wrong};
    methods!(Truth: check_list new wrote forget differs kind from newest len is_empty keys keys_on distinct
        writes all_writes is_in);
    methods!(WatchCheck: new last is_live scope begin_again take_list take finish);
    methods!(Write: is_in);
}

mod bench_load_client {
    use weir_bench::load::client::{
        ANSWER_LIMIT, Answer, Ask, Body, Client, Encoding, Manner, RequestError, Wire,
    };
    methods!(Body: next wire_bytes all);
    methods!(Client: new manner hang_up send fetch);
    methods!(RequestError: is_final);
    methods!(Wire: connections_for);
}

mod bench_load_client_forms {
    use weir_bench::load::client::forms::{JSON, MERGE_PATCH, METADATA, METADATA_PROTOBUF, PROTOBUF};
}

mod bench_load_collection {
    use weir_bench::load::collection::{Kind, PREFIX, Scope, TIERS, UnknownKind, nth_range, quote};
    methods!(Kind: ALL plural api_version is_namespaced collection object name_prefix is_own);
    methods!(Scope: path);
}

mod bench_load_compare {
    use weir_bench::load::compare::{Comparison, Ratio};
    methods!(Comparison: of);
}

mod bench_load_controllers {
    use weir_bench::load::controllers::ControllerSettings;
    methods!(ControllerSettings: run);
}

mod bench_load_fill {
    use weir_bench::load::fill::{FillSettings, Filled, fill, namespace, node};
}

mod bench_load_kubelets {
    use weir_bench::load::kubelets::KubeletSettings;
    methods!(KubeletSettings: run);
}

mod bench_load_latency {
    use weir_bench::load::latency::{Latency, Ranks};
    methods!(Latency: new record add fastest ranks curve);
}

mod bench_load_lists {
    use weir_bench::load::lists::{Between, Form, ListSettings, Shape, Unknown, Version};
    methods!(ListSettings: run);
}

mod bench_load_measure {
    use weir_bench::load::measure::{Endpoints, Measure};
    methods!(Measure: run);
}

mod bench_load_reading {
    use weir_bench::load::reading::{
        Event, EventKind, ItemRead, Lines, ListRead, Memo, ObjectRead, ReadError,
    };
    methods!(Event: parse);
    methods!(Lines: push pending);
    methods!(ListRead: parse);
    methods!(Memo: read);
    methods!(ObjectRead: parse parse_list);
}

mod bench_load_report {
    use weir_bench::load::report::{Failure, Figure, Report, Row, Second, comparisons, html, table};
    methods!(Report: begin);
    methods!(Row: of empty hold cpu_seconds cpu_each failed);
}

mod bench_load_run {
    use weir_bench::load::run::{Endpoint, Outcome, RunError, Tally, Writes};
    methods!(Endpoint: client writing_client reading client_with targets separate_clients writer truth
        truth_or_empty wrong unreadable);
    methods!(Tally: new take answered add failed count failures held pace seconds);
}

mod bench_load_schedule {
    use weir_bench::load::schedule::{Held, NoRate, Plan, Rate, Schedule};
    methods!(Held: is_void);
    methods!(Plan: steady part begin);
    methods!(Rate: new per_second);
    methods!(Schedule: len is_empty began due time_for held);
}

mod bench_load_servers {
    use weir_bench::load::servers::{NoProcess, Reading, Sample, ServerPid, Usage, Used, sample};
    methods!(Reading: of since own_since);
    methods!(ServerPid: used);
}

mod bench_load_soak {
    use weir_bench::load::soak::SoakSettings;
}

mod bench_load_storm {
    use weir_bench::load::storm::StormSettings;
    methods!(StormSettings: run);
}

mod bench_load_target {
    use weir_bench::load::target::{Reach, Source, Target, TargetError};
    methods!(Target: load as_token authority);
}

mod bench_load_watches {
    use weir_bench::load::watches::{UnknownWatch, WatchSettings, Watched};
    methods!(WatchSettings: run);
}

mod bench_load_writer {
    use weir_bench::load::writer::{Clock, DUE_ANNOTATION, NUMBER_ANNOTATION, Patch, Writer};
    methods!(Clock: start nanos since is_later);
    methods!(Writer: new write write_to settled);
}

mod bench_memory {
    use weir_bench::memory::{Mega, Memory};
    methods!(Memory: now settled since);
}

mod bench_mirrored {
    use weir_bench::mirrored::{CHUNK, Hand, Mirrored, list, puts, watch_of};
    methods!(Hand: push);
    methods!(Mirrored: new start reached watch);
}

mod bench_pods {
    use weir_bench::pods::{PodBytes, PodMirror, PodNumber};
    methods!(PodBytes: SMALL about);
    methods!(PodMirror: new encoded object objects of_node);
    methods!(PodNumber: json message node);
}

mod bench_processes {
    use weir_bench::processes::{Common, Place, ProxyNode, ShardNode};
    methods!(Common: new arguments read proxy_dialer);
    methods!(Place: bind bind_behind);
    methods!(ProxyNode: start heard);
    methods!(ShardNode: start objects);
}

mod bench_report {
    use weir_bench::report::{Ranks, Table, Verdict};
    methods!(Ranks: new percentile len is_empty);
    methods!(Table: new figure bound holds);
    methods!(Verdict: of of_timing);
}

mod bench_scripted {
    use weir_bench::scripted::{Expected, LISTED_AT, Resource, Script, Scripted, Shape};
    methods!(Expected: take);
    methods!(Resource: PODS SERVICES SLICES named mirror);
    methods!(Script: new resource release set_frozen watch);
    methods!(Scripted: start take_lists);
}

mod bench_served {
    use weir_bench::served::{Collection, Served, TOKEN, Weir};
    methods!(Served: start write ingest);
    methods!(Weir: start);
}

mod bench_simulated {
    use weir_bench::simulated::{Collection, Files, Origin, Simulated, TOKEN, mirror, name};
    methods!(Files: directory write);
    methods!(Origin: reach);
    methods!(Simulated: start write);
}

mod core {
    use weir_core::{
        GroupResource, GroupVersionResource, HashRange, History, MirrorId, Object, ObjectKey,
        ResourceVersion, Slot, SlotSet, SourceId, Statement, Status, WindowBounds, fnv1a64,
    };
    methods!(GroupResource: parse);
    methods!(GroupVersionResource: mirrored_as new api_version group_resource likely_family
        collection_path);
    methods!(HashRange: ALL END new start end contains slots);
    methods!(History: FIRST new get next);
    methods!(MirrorId: json group_resource);
    methods!(Object: parse bytes key rv uid uid_hash namespace_hash slot label field with_rv size);
    methods!(ObjectKey: new parse as_str namespace name);
    methods!(ResourceVersion: ZERO MAX new get next is_zero);
    methods!(Slot: COUNT new of index of_uid);
    methods!(SlotSet: EMPTY ALL BYTES run of_shard to_bits from_bits insert contains covers intersection
        union is_empty len);
    methods!(Status: unauthorized forbidden not_found unknown_resource method_not_allowed list_too_old
        watch_compacted expired_token watch_too_old too_large_resource_version beyond_resource_version
        not_ready timeout with_details retry_after_seconds encode to_json to_pretty_json to_yaml to_protobuf
        to_watch_line to_watch_frame);
    methods!(WindowBounds: of_one_in);
}

mod core_accept {
    use weir_core::accept::{
        Asked, Encoding, Family, GZIP_ABOVE_BYTES, MetaVersion, Negotiated, Transform, Want, negotiate,
        negotiate_error, takes_gzip,
    };
    methods!(Encoding: content_type watch_content_type);
    methods!(MetaVersion: api_version);
    methods!(Negotiated: for_watch);
}

mod core_continue_token {
    use weir_core::continue_token::{ContinueToken, GoJsonError, KeySpelling, TokenError, TokenVersion};
    methods!(ContinueToken: after at_latest decode read encode);
}

mod core_hash {
    use weir_core::hash::{EmptyRange, HashRange, fnv1a64};
}

mod core_history {
    use weir_core::history::History;
}

mod core_interest {
    use weir_core::interest::{FieldTarget, FieldTerm, Interest, Scope};
    methods!(FieldTerm: matches);
    methods!(Interest: all_of new everything matches event_kind slots has_no_selector is_everything
        looks_at_fields exact_field exact_fields);
    methods!(Scope: contains contains_key is_one_object prefix);
}

mod core_message {
    use weir_core::message::{
        Change, ChangeKind, CountRequest, Counted, Credit, Delivery, EventKind, FeedMessage, FromNode,
        InterestEvent, ListChunk, ListId, LogRequest, NamesChange, NamesEdit, Open, OpenId, SnapshotChunk,
        SnapshotRequest, SnapshotStart, ToNode, Unanswered, list_item_bytes,
    };
    methods!(Counted: add);
    methods!(Delivery: for_tag);
    methods!(FeedMessage: narrowed source);
    methods!(NamesEdit: FIRST new get next);
}

mod core_mirror {
    use weir_core::mirror::{
        BookmarkTemplate, Extent, Format, JsonForm, JsonLayout, MirrorEncoding, MirrorFacts, MirrorId,
        MirrorSpec,
    };
    methods!(BookmarkTemplate: of_end_bookmark from_pieces composed plain end plain_pieces end_pieces);
    methods!(Format: media_type stream_media_type);
    methods!(JsonForm: family);
    methods!(MirrorEncoding: JSON PROTOBUF JSON_METADATA PROTOBUF_METADATA name accept_list accept_watch);
    methods!(MirrorSpec: api_version layout is_same);
}

mod core_object {
    use weir_core::object::{Object, ObjectError, ObjectKey, ObjectSchema, SchemaError};
    methods!(ObjectSchema: new of bare identity table scan);
}

mod core_object_list_reader {
    use weir_core::object::list_reader::{ListEnvelope, ListError, ListReader};
    methods!(ListReader: new push next_item finish);
}

mod core_object_scan {
    use weir_core::object::scan::{
        FieldPathError, FieldPaths, Part, ScanError, Scanned, Span, Text, identify, scan,
    };
    methods!(FieldPaths: len is_empty);
    methods!(Scanned: label);
    methods!(Span: range len is_empty of);
    methods!(Text: is_empty is_verbatim);
}

mod core_object_watch_frame {
    use weir_core::object::watch_frame::{WatchFrame, WatchFrameError};
    methods!(WatchFrame: length parse object_of);
}

mod core_object_watch_line {
    use weir_core::object::watch_line::{WatchKind, WatchLine, WatchLineError};
    methods!(WatchKind: as_str parse);
    methods!(WatchLine: parse object_of);
}

mod core_options {
    use weir_core::options::{
        Continuation, DurationError, Freshness, GetIntent, ListAt, ListIntent, ListOptions, PageLimit,
        PathForm, Reach, WatchIntent, WatchListGate, WatchTimeout, request_timeout,
    };
    methods!(GetIntent: of);
    methods!(ListIntent: is_whole);
    methods!(ListOptions: validate is_watch list_intent streams_list watch_intent decode field_terms
        shard_selector has_shard_selector);
    methods!(PageLimit: new get);
    methods!(WatchTimeout: of);
}

mod core_policy {
    use weir_core::policy::MirrorPolicy;
    methods!(MirrorPolicy: allows);
}

mod core_protobuf {
    use weir_core::protobuf::{
        Field, Fields, MAGIC, Message, UNKNOWN_TAIL, Value, push_open, push_varint, varint, varint_len,
    };
    methods!(Fields: new inside);
    methods!(Message: text nested bytes number open into_bytes type_meta typed_envelope envelope enveloped);
}

mod core_query {
    use weir_core::query::{Query, escape};
    methods!(Query: parse get has pairs dropped drops is_utf8);
}

mod core_release {
    use weir_core::release::{Imprint, Release, Writer, Written};
    methods!(Imprint: new of_sums at sums add is_same_in);
    methods!(Release: named new get);
    methods!(Writer: is_like);
}

mod core_rendezvous {
    use weir_core::rendezvous::order;
}

mod core_request_info {
    use weir_core::request_info::{RequestInfo, RequestInfoError, Shape, Unserved, Verb};
    methods!(RequestInfo: parse group_version_resource);
    methods!(Unserved: as_str);
    methods!(Verb: as_str);
}

mod core_resource {
    use weir_core::resource::{GroupResource, GroupVersionResource};
}

mod core_resource_version {
    use weir_core::resource_version::{NotAResourceVersion, ResourceVersion};
}

mod core_selector {
    use weir_core::selector::{
        CustomFields, FieldLabelError, FieldOperator, FieldRequirement, FieldSelector, FieldSelectorError,
        FieldTable, FieldValue, LabelOperator, LabelRequirement, LabelSelector, LabelSelectorError,
        RequirementError, RequirementFault, SelectableField,
    };
    methods!(FieldOperator: holds);
    methods!(FieldSelector: everything parse equals is_everything requirements exact);
    methods!(FieldTable: of bare fields resolve);
    methods!(LabelRequirement: key operator exact accepts);
    methods!(LabelSelector: everything parse is_everything requirements exact);
}

mod core_shard_selector {
    use weir_core::shard_selector::{Bound, CelError, ShardField, ShardSelector, ShardSelectorError};
    methods!(ShardField: path);
    methods!(ShardSelector: parse field ranges matches);
}

mod core_slot {
    use weir_core::slot::{Slot, SlotSet};
}

mod core_statement {
    use weir_core::statement::{Event, Gap, Malformed, Progress, SourceId, Statement};
    methods!(Progress: starting_at position);
}

mod core_status {
    use weir_core::status::{Cause, DEADLINE_BODY, Details, Status};
    methods!(Details: of retry_after);
}

mod core_window {
    use weir_core::window::{Window, WindowBounds};
    methods!(Window: contains);
}

mod daemon {
    use weir_daemon::{
        Lifecycle, Listener, Readiness, Signal, Signals, SocketOptions, StopCause, Stopped, TaskExecutor,
    };
    methods!(Lifecycle: new token is_stopping len is_empty stop stopped);
    methods!(Listener: bind local_address accept);
    methods!(Readiness: new started drain is_ready changed why_not checks);
    methods!(Signals: install next);
    methods!(StopCause: is_fault);
    methods!(TaskExecutor: new until_stop);
}

mod daemon_admin {
    use weir_daemon::admin::{Admin, AdminError, AdminPort};
    methods!(Admin: start local_address end);
    methods!(AdminPort: bind bind_anywhere local_address);
}

mod daemon_admin_metrics {
    use weir_daemon::admin::metrics::Metrics;
    methods!(Metrics: new encode);
}

mod daemon_clients {
    use weir_daemon::clients::{
        ClientCertificate, ClientPort, ClientTls, Holder, ListenerCertificate, Presented, Subject,
    };
    methods!(ClientPort: bind bind_plain local_address listener tls);
    methods!(ClientTls: new follow ca_pem asks config presented);
    methods!(Presented: holder);
    methods!(Subject: values);
}

mod daemon_followed {
    use weir_daemon::followed::{Contents, Files, Followed, Reloads};
    methods!(Contents: of);
    methods!(Reloads: register);
}

mod daemon_lifecycle {
    use weir_daemon::lifecycle::{Lifecycle, StopCause, Stopped};
}

mod daemon_limits {
    use weir_daemon::limits::{forbid_core_dumps, memory, raise_open_files};
}

mod daemon_listener {
    use weir_daemon::listener::{ListenError, Listener, SocketOptions};
}

mod daemon_members {
    use weir_daemon::members::{
        AddressError, Fault, Members, MembersError, NodeAddress, Resolve, StaticNode, StaticNodeError,
        SystemResolver, others_went_on,
    };
    methods!(Members: fixed shards addresses);
    methods!(NodeAddress: as_str);
}

mod daemon_peer {
    use weir_daemon::peer::{
        Caller, CallerError, DialError, Dialer, PeerFiles, PeerPort, PeerServer, PeerTls, PeerTlsError,
    };
    methods!(Caller: of);
    methods!(Dialer: new connect connect_noticing);
    methods!(PeerPort: bind local_address);
    methods!(PeerTls: from_files role follow);
}

mod daemon_peer_certs {
    use weir_daemon::peer::certs::{CertsError, PeerCa, PeerIdentity, write_trial};
    methods!(PeerCa: generate pem proxy shard);
    methods!(PeerIdentity: write);
}

mod daemon_readiness {
    use weir_daemon::readiness::{Check, Condition, Readiness};
    methods!(Condition: set);
}

mod daemon_signals {
    use weir_daemon::signals::{Signal, Signals};
}

mod daemon_telemetry {
    use weir_daemon::telemetry::{FILTER_VARIABLE, LogFormat, TelemetryError, start};
}

mod daemon_tls {
    use weir_daemon::tls::{ServerTls, TlsError, certified_key, provider};
    methods!(ServerTls: from_files self_made);
}

mod proto {
    use weir_proto::{
        Encoded, MirrorRange, NamedInterest, NamedTarget, NamedTerm, Protocol, ProtocolError, Spoken,
    };
    methods!(NamedInterest: of all_of scope is_all resolve);
    methods!(Protocol: V1 number);
    methods!(Spoken: OURS new agree);
}

mod proto_encoded {
    use weir_proto::encoded::{Encoded, Frame, OneWay, WireCodec};
}

mod proto_feed {
    use weir_proto::feed::{Entry, FeedAnswer, Proof, Prove, Subscribe, Subscribed};
    methods!(FeedAnswer: of read);
    methods!(Prove: revision);
}

mod proto_limits {
    use weir_proto::limits::{
        BATCH_BYTES, CONNECTION_WINDOW_BYTES, MAX_FRAME_BYTES, MAX_MESSAGE_BYTES, STREAM_WINDOW_BYTES,
    };
}

mod proto_read {
    use weir_proto::read::{
        Count, CountAnswer, List, ListAnswer, Log, LogAnswer, MirrorWindow, WindowRequest, Windows,
    };
    methods!(Count: of resolve);
    methods!(List: of resolve);
    methods!(ListAnswer: read);
    methods!(Log: of resolve);
    methods!(LogAnswer: read);
}

mod proto_session {
    use weir_proto::session::{
        Attached, FromNode, MirrorNumber, Names, Open, Registration, Said, ToNode, Unmirrored, Witness,
    };
    methods!(FromNode: read);
    methods!(MirrorNumber: new get);
    methods!(Names: of resolve);
    methods!(Open: of names resolve);
    methods!(Witness: of);
}

mod proxy_audit {
    use weir_proxy::audit::{Audit, Sink, Source};
    methods!(Audit: new none register);
    methods!(Sink: new);
}

mod proxy_audit_file {
    use weir_proxy::audit::file::{FileError, FileOptions, LogFile};
    methods!(LogFile: open run);
}

mod proxy_audit_webhook {
    use weir_proxy::audit::webhook::{Webhook, WebhookError};
    methods!(Webhook: new run);
}

mod proxy_audited {
    use weir_proxy::audited::Audited;
    methods!(Audited: of covers names);
}

mod proxy_auth {
    use weir_proxy::auth::{
        Authorizer, DecisionLimits, DecisionMetrics, Identity, NoPermit, Permit, RbacReader, Rechecks,
        Standing, StandingLimits,
    };
    methods!(Authorizer: new remembering explaining rechecked register authorize has_standing standing
        holder);
    methods!(Permit: reason);
    methods!(RbacReader: new run);
    methods!(Rechecks: new run);
    methods!(Standing: poll_lost);
}

mod proxy_auth_certificate {
    use weir_proxy::auth::certificate::{CertificateUser, NobodyError, identify};
}

mod proxy_auth_decisions {
    use weir_proxy::auth::decisions::{
        DECISIONS, DecisionLimits, Decisions, Question, Reviewed, Said, Verdict,
    };
    methods!(Decisions: new);
}

mod proxy_drain {
    use weir_proxy::drain::{Client, Drain, Turn};
    methods!(Drain: new begin begun has_begun closed out client turn);
    methods!(Turn: has_come come latest poll_called moment);
}

mod proxy_http_ahead {
    use weir_proxy::http::ahead::Ahead;
}

mod proxy_http_answer {
    use weir_proxy::http::answer::Proxy;
    methods!(Proxy: new admitting limiting audited drain answer);
}

mod proxy_http_body {
    use weir_proxy::http::body::{DataStream, Held, ProxyBody, Segments};
    methods!(ProxyBody: none audited);
    methods!(Segments: push len is_empty parts);
}

mod proxy_http_clients {
    use weir_proxy::http::clients::{Allowance, AtOnce, ClientLimits, Clients, PeerAddress, Served};
    methods!(Clients: new unlimited register);
}

mod proxy_http_entrance {
    use weir_proxy::http::entrance::{EntranceLimits, EntranceMetrics};
    methods!(EntranceMetrics: register);
}

mod proxy_http_fail {
    use weir_proxy::http::fail::{ANSWERED_BY, answer, busy, outcome, over_deadline};
}

mod proxy_http_fresh {
    use weir_proxy::http::fresh::{Fresh, NotFresh, Otherwise, come_to, is_reached_upstream, reach};
    methods!(Fresh: at);
}

mod proxy_http_gate {
    use weir_proxy::http::gate::{Gate, Place, Size};
    methods!(Gate: new);
}

mod proxy_http_get {
    use weir_proxy::http::get::get;
}

mod proxy_http_gzip {
    use weir_proxy::http::gzip::body;
}

mod proxy_http_initial {
    use weir_proxy::http::initial::Initial;
    methods!(Initial: next);
}

mod proxy_http_list {
    use weir_proxy::http::list::{Listed, Listing, exactly};
    methods!(Listing: answer);
}

mod proxy_http_list_body {
    use weir_proxy::http::list_body::{Items, ListMeta, list, object};
}

mod proxy_http_pages {
    use weir_proxy::http::pages::{PageSource, Pages};
    methods!(PageSource: open);
    methods!(Pages: at next);
}

mod proxy_http_pretty {
    use weir_proxy::http::pretty::Indenter;
    methods!(Indenter: indent);
}

mod proxy_http_request {
    use weir_proxy::http::request::{Form, ReadRequest, Target, asked, drop_shards, shards_unserved};
    methods!(ReadRequest: read names_shards too_old is_watch needs_proof form mirror);
}

mod proxy_http_server {
    use weir_proxy::http::server::{HEAD_LIMIT, Server, UNREAD_LIMIT};
    methods!(Server: new limited heads_within read_within moving_clients register run);
}

mod proxy_http_trail {
    use weir_proxy::http::trail::Trail;
}

mod proxy_http_watch {
    use weir_proxy::http::watch::{Watched, Watching};
    methods!(Watching: answer answer_after);
}

mod proxy_http_watch_body {
    use weir_proxy::http::watch_body::{Frames, WatchPlan, error, watch};
    methods!(Frames: new);
}

mod proxy_hub {
    use weir_proxy::hub::{Coding, Hub, HubBounds, Read, Run};
    methods!(Hub: new floor bytes push sweep keep run end read);
}

mod proxy_hub_fanout {
    use weir_proxy::hub::fanout::{Fanout, Restore};
    methods!(Fanout: new remove wake run reached follow end is_over shards moves holes interests bytes
        frontier pace restored);
}

mod proxy_hub_follow {
    use weir_proxy::hub::follow::{Follower, FromHub, Next};
    methods!(Follower: new cursor floor is_late advance changed poll_changed);
}

mod proxy_hub_lag {
    use weir_proxy::hub::lag::Lag;
    methods!(Lag: step);
}

mod proxy_hub_lease {
    use weir_proxy::hub::lease::Lease;
    methods!(Lease: frontier again interest shards);
}

mod proxy_hub_pace {
    use weir_proxy::hub::pace::{Moves, Pace};
    methods!(Moves: note pace);
    methods!(Pace: word);
}

mod proxy_link {
    use weir_proxy::link::{Link, LocalLink};
    methods!(Link: local standing take send reach snapshot get log count);
    methods!(LocalLink: cell);
}

mod proxy_merge {
    use weir_proxy::merge::{Asked, CREDIT, End, InterestId, Merges, NodeIndex, Output, ShardIndex};
    methods!(Merges: buffered check on_session on_session_lost avoid moves holes followed awaited new len
        is_empty frontier history open close frontier_of on_node on_log ask_again);
}

mod proxy_metrics {
    use weir_proxy::metrics::{MirrorMetrics, PeerMetrics};
}

mod proxy_mirror {
    use weir_proxy::mirror::Mirror;
    methods!(Mirror: spec facts feed reached loaded is_over fanout points proofs shards window newest
        newest_or_behind remaining past proved highest_proved suspect may_resume);
}

mod proxy_mirror_bodies {
    use weir_proxy::mirror::bodies::{Bodies, BodyKey};
    methods!(Bodies: bytes drop_all);
}

mod proxy_mirror_check {
    use weir_proxy::mirror::check::{CHECK_EVERY, Suspicion, differing, everything_in};
}

mod proxy_mirror_check_counts {
    use weir_proxy::mirror::check::counts::{CheckCounts, CheckMetrics};
    methods!(CheckMetrics: register of);
}

mod proxy_mirror_feed {
    use weir_proxy::mirror::feed::{Feed, RemoteFeed};
    methods!(Feed: newest scope part tick can_tick doubt facts);
}

mod proxy_mirror_past {
    use weir_proxy::mirror::past::{Past, UPSTREAM_REMEMBERS};
    methods!(Past: new apart note may_be_forgotten clear);
}

mod proxy_mirror_points {
    use weir_proxy::mirror::points::Points;
    methods!(Points: take crowd);
}

mod proxy_mirror_proofs {
    use weir_proxy::mirror::proofs::{Outcome, PROOF_LIMIT, Proof, ProofMetrics, Proofs};
    methods!(Proof: word answered_by);
    methods!(ProofMetrics: register of);
    methods!(Proofs: within limit count);
}

mod proxy_mirror_registry {
    use weir_proxy::mirror::registry::{Backing, IDLE_LIMIT, Mirrors, StartError, State};
    methods!(Mirrors: new checked_every proved_within remembered_for register idle_for ready bodies started
        has_hole allows is_begun is_refused is_listed_again state begin start_named);
    methods!(State: loaded);
}

mod proxy_mirror_remaining {
    use weir_proxy::mirror::remaining::{Place, Remaining};
    methods!(Remaining: from remember clear);
}

mod proxy_mirror_usage {
    use weir_proxy::mirror::usage::{InUse, Usage};
    methods!(Usage: new begin idle_since idle_for end end_if_unused);
}

mod proxy_passthrough {
    use weir_proxy::passthrough::{Passed, PassedBody, Passthrough, Seat};
    methods!(Passed: reason answered_by);
    methods!(Passthrough: new drained_by forward forward_read read_for);
}

mod proxy_peers {
    use weir_proxy::peers::Peers;
    methods!(Peers: new shards all sessions_up sessions_lost holes report changed run);
}

mod proxy_peers_pace {
    use weir_proxy::peers::pace::Pace;
}

mod proxy_peers_peer {
    use weir_proxy::peers::peer::{Peer, SessionError};
    methods!(Peer: index address slots beats sessions_lost is_up mirror forget feed);
}

mod proxy_peers_remote {
    use weir_proxy::peers::remote::{RemoteMirror, Said, Standing};
    methods!(RemoteMirror: id spec facts refused);
}

mod proxy_shards {
    use weir_proxy::shards::Shards;
    methods!(Shards: new local add remove links link slots history oldest_history window snapshot
        snapshot_in get count log);
}

mod proxy_shards_snapshot {
    use weir_proxy::shards::snapshot::{Snapshot, batch_of};
    methods!(Snapshot: at next next_batch);
}

mod shard_node_feed_describe {
    use weir_shard_node::feed::describe::{DescribeError, describe, preferred, try_reading};
}

mod shard_node_feed_handle {
    use weir_shard_node::feed::handle::FeedHandle;
    methods!(FeedHandle: new bounded counted_by counters source position history facts open subscribers
        subscribe unsubscribe next newest scope tick can_tick doubt end);
}

mod shard_node_feed_list {
    use weir_shard_node::feed::list::{Listing, ListingError, PAGE, Page};
    methods!(Listing: new exactly next_page);
}

mod shard_node_feed_metrics {
    use weir_shard_node::feed::metrics::{FeedCounters, FeedMetrics};
    methods!(FeedMetrics: register of);
}

mod shard_node_feed_plan {
    use weir_shard_node::feed::plan::{InstanceIndex, Plan, Step};
    methods!(Plan: new next begin_at begin_with_list on_progress on_served on_another_release on_known
        on_forbidden on_unserved is_gone on_expired on_failed on_restored position);
    methods!(Step: instance);
}

mod shard_node_feed_prove {
    use weir_shard_node::feed::prove::{Answered, Asking, Questions, questions};
    methods!(Answered: is_refusal);
    methods!(Asking: next refuse refuse_for_now);
    methods!(Questions: newest scope tick can_tick);
}

mod shard_node_feed_reader {
    use weir_shard_node::feed::reader::{Reader, ReaderLimits};
    methods!(Reader: new limited run);
}

mod shard_node_feed_request {
    use weir_shard_node::feed::request::{
        RequestError, collection, get, get_as, get_json, object, patch_metadata,
    };
    methods!(RequestError: retry_after code);
}

mod shard_node_feed_ring {
    use weir_shard_node::feed::ring::{
        KEEP_LIST, Lacking, Next, PATIENCE, Ring, RingBounds, Standing, SubscriberId, Wanted, bytes_of,
        bytes_of_statement, statement_of,
    };
    methods!(Ring: subscribe unsubscribe end next wanted take_wants_more written_by lacks_before new
        position history subscribers highest_standing begin push restored doubt lost vouch begin_backfill
        push_backfill end_backfill expire_backfill has_backfill_room begin_list has_list_room push_list
        give_up_list disconnect pass_time);
    methods!(Standing: nothing at);
    methods!(Wanted: is_nothing);
}

mod shard_node_feed_scope {
    use weir_shard_node::feed::scope::{
        Detail, Entry, MAX_DIGESTED, MAX_OBJECTS, MAX_SHARED, ScopeContent, read,
    };
    methods!(Detail: max_objects);
    methods!(ScopeContent: whole entries revision is_whole within);
}

mod shard_node_feed_subscription {
    use weir_shard_node::feed::subscription::Subscription;
    methods!(Subscription: new next again feed);
}

mod shard_node_feed_tick {
    use weir_shard_node::feed::tick::{NAME, NotANamespace, Tick, TickNamespace};
    methods!(Tick: of);
}

mod shard_node_feed_verify {
    use weir_shard_node::feed::verify::{Known, Memory, Verdict, newest_revision};
    methods!(Memory: on_change on_listed take_over clear verify);
}

mod shard_node_feed_watch {
    use weir_shard_node::feed::watch::{WatchError, Watching, end_bookmark};
    methods!(WatchError: is_beyond retry_after is_expired);
    methods!(Watching: open source next);
}

mod shard_node_feeds {
    use weir_shard_node::feeds::{
        FeedLost, Feeds, FeedsMetrics, IDLE_LIMIT, LocalSubscription, NoFeed, RunningFeed, Said,
    };
    methods!(Feeds: new idle_for ticking_in upstream subscribe running len is_empty);
    methods!(FeedsMetrics: register);
    methods!(LocalSubscription: feed next);
}

mod shard_node_feeds_starting {
    use weir_shard_node::feeds::starting::{NotDescribed, describe, preferred, readable};
    methods!(NotDescribed: is_answer);
}

mod shard_node_host {
    use weir_shard_node::host::{Host, HostMetrics, HostParts, Hosted, IDLE_LIMIT};
    methods!(Host: start new slots started feeds admission nodes attach hosted is_begun all end);
    methods!(HostMetrics: register);
    methods!(Hosted: id);
}

mod shard_node_host_hosted {
    use weir_shard_node::host::hosted::Hosted;
}

mod shard_node_host_metrics {
    use weir_shard_node::host::metrics::HostMetrics;
}

mod shard_node_memory {
    use weir_shard_node::memory::{Admission, CHECK_EVERY, Holder, Keeper, MemoryMetrics, Refused};
    methods!(Admission: refuses);
    methods!(MemoryMetrics: register);
}

mod shard_node_memory_admission {
    use weir_shard_node::memory::admission::{Admission, Refused};
}

mod shard_node_node {
    use weir_shard_node::node::{Node, Outgoing, Registered, SessionId};
    methods!(Node: new store extend_index interests registered attach detach on_feed written_by on_session
        trim cut window);
}

mod shard_node_node_cell {
    use weir_shard_node::node::cell::{NodeCell, Outbox, Outline, Wake};
    methods!(NodeCell: on_written written_by new slots attach detach sessions on_session on_feed trim cut
        window standing outline registered history snapshot log get count_piece count holdings);
    methods!(Outbox: take reach);
}

mod shard_node_nodes {
    use weir_shard_node::nodes::{AskError, Nodes, feed};
    methods!(Nodes: new own changed others order known dial is_hanging is_down newest windows all_windows
        shard run);
}

mod shard_node_remote {
    use weir_shard_node::remote::{FollowError, FollowLimits, FollowMetrics, Follower, Told};
    methods!(FollowMetrics: register);
    methods!(Follower: new told run);
}

mod shard_node_rpc {
    use weir_shard_node::rpc::ShardService;
    methods!(ShardService: new);
}

mod shard_node_rpc_feed {
    use weir_shard_node::rpc::feed::FeedService;
    methods!(FeedService: new);
}

mod shard_node_rpc_metrics {
    use weir_shard_node::rpc::metrics::Metrics;
    methods!(Metrics: register);
}

mod shard_node_rpc_mirrors {
    use weir_shard_node::rpc::mirrors::Mirrors;
    methods!(Mirrors: of);
}

mod shard_node_store {
    use weir_shard_node::store::{Applied, Holdings, Listed, Now, Store};
    methods!(Holdings: accounted);
    methods!(Store: check count lacks_index extend_index log snapshot get new slots window source highest
        holdings apply list history writer written_by clear trim cut);
}

mod shard_node_subscriber {
    use weir_shard_node::subscriber::{run, standing};
}

mod shard_node_warm {
    use weir_shard_node::warm::{CopyError, Donor, copy, donors, lead_on};
}

mod sim {
    use weir_sim::{
        AnyState, Attributes, Bookmarks, Caching, Catalog, Churn, ChurnHandle, ChurnShape, Cluster,
        ClusterConfig, Effect, EndMark, EventType, Fault, FaultPlan, Fits, Frozen, Handle, History, Instance,
        InstanceHandle, InstanceId, ListQuery, ListVersion, Listen, Log, LogEvent, NextPage, Node, Object,
        Op, Origin, Pace, Page, Patience, PlanShape, Preconditions, Record, Release, RequestLine,
        ResourceAttributes, ResourceId, ResourceInfo, Right, Rule, Scope, Seed, Selection, Sim, SimConfig,
        Step, StoreKey, StreamEnd, Then, Timing, Upheaval, User, Users, Watch, WatchFrom, WatchItem,
        WatchQuery, Written, gauges, object,
    };
    methods!(Attributes: verb);
    methods!(Catalog: built_in add find find_version set_served info all len is_empty);
    methods!(Churn: fill step);
    methods!(ChurnHandle: stop);
    methods!(Cluster: set_plan inject new catalog register set_served resource log record written instance
        instances apply notice_progress list get watch read_on bookmark);
    methods!(FaultPlan: random len is_empty);
    methods!(Fits: resource verb both);
    methods!(Handle: addr shutdown);
    methods!(Instance: applied started pace release shown floor epoch_of last_end has_lost);
    methods!(InstanceHandle: id delay hold catch_up freeze thaw mute unmute restart become_release
        end_streams cut_streams not_ready forget_history lose_next refuse cut_after fail_with in_pieces
        truncate_at throttle throttle_only);
    methods!(Log: starting_at history head compacted get scan events newest first_kept append compact
        drop_events restore);
    methods!(LogEvent: key uid);
    methods!(Node: parse object get at text_at as_text pairs elements set remove entry sort_deep order_first
        merge to_text to_pretty);
    methods!(Object: from_tree key uid rv bytes item labels field tree at metadata_only);
    methods!(Op: resource);
    methods!(ResourceInfo: custom built_in list_kind is_namespaced is_custom is_cached);
    methods!(Right: new in_namespace named selecting);
    methods!(Seed: new below percent uid suffix text);
    methods!(Selection: everything matches is_everything);
    methods!(Sim: run_churn serve new apply compact back_up restore add_default log resource instance
        take_requests);
    methods!(StoreKey: new as_str namespace name);
    methods!(User: admin named may is_allowed);
    methods!(Users: set trust_front_proxy distrust_front_proxies revoke named who);
    methods!(Watch: query has_bookmarks);
}

mod upstream {
    use weir_upstream::{
        Affinity, BoxError, Client, ConnectError, Connection, ExportError, FailureKind, ForwardError,
        ForwardedBody, FrontProxyFiles, Instance, LoadError, NotCarried, Origin, Protocol, RemoteUser,
        RequestBody, RequestHeaders, ReviewAnswer, Role, SendError, TaskExecutor, Upstream, UpstreamOptions,
    };
    methods!(ConnectError: kind);
    methods!(Connection: id instance role protocol is_closed send);
    methods!(ForwardError: kind);
    methods!(Instance: name connect is_suspect);
    methods!(RemoteUser: new with_uid with_extra);
    methods!(RequestHeaders: remove_claims);
    methods!(Role: user_agent);
    methods!(SendError: kind);
    methods!(Upstream: forward upgrade review who be_front_proxy is_front_proxy review_subject forward_as
        upgrade_as remove_claims load instances is_away is_suspect has_accepted has_client_certificate
        export_kubeconfig);
}
