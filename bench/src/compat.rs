//! The paths and names of release 0.1. Nothing else in the workspace may use them.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::Response;
use hyper::body::Incoming;
use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::mirror::MirrorSpec;
use weir_core::{MirrorId, ObjectKey, ResourceVersion, WindowBounds};
use weir_daemon::Lifecycle;
use weir_daemon::peer::PeerPort;
use weir_proxy::hub::fanout::Fanout;
use weir_proxy::response::body::ProxyBody;
use weir_proxy::shards::snapshot::Snapshot;
use weir_upstream::Upstream;

use crate::harness::client::Client;
use crate::harness::mirror::LocalMirror;
use crate::harness::pods::PodMirror;
use crate::harness::processes::{ClusterSetup, ProxyNode, ShardNode, ShardPosition};
use crate::harness::report::{Table, Verdict};
use crate::harness::scripted::StreamVerifier;
use crate::harness::server::WeirServer;
use crate::harness::simulated::UpstreamAccess;
pub use crate::harness::{client, growth, pods, processes, report, scripted, server as served, simulated};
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

#[doc(hidden)]
pub mod mirrored {
    use super::{Arc, Fanout, Interest, MirrorSpec, ProxyBody, ResourceVersion, Snapshot};
    pub use crate::harness::mirror::*;

    #[doc(hidden)]
    pub fn watch_of(
        fanout: &Arc<Fanout>,
        spec: &Arc<MirrorSpec>,
        (interest, after): (&Arc<Interest>, ResourceVersion),
        initial: Option<Snapshot>,
    ) -> ProxyBody {
        watch_body(fanout, spec, interest, after, initial)
    }
}

impl ExpectedState {
    #[doc(hidden)]
    pub fn wrote(&mut self, key: &ObjectKey, rv: ResourceVersion) {
        self.record_write(key, rv);
    }

    #[doc(hidden)]
    pub fn forget(&mut self, key: &ObjectKey) {
        self.exclude(key);
    }

    #[doc(hidden)]
    pub fn from(&self) -> ResourceVersion {
        self.listed_at()
    }
}

impl WatchCheck {
    #[doc(hidden)]
    pub fn begin_again(&mut self) {
        self.restart();
    }

    #[doc(hidden)]
    pub fn take_list(&mut self, list: DecodedList) {
        self.record_list(list);
    }

    #[doc(hidden)]
    pub fn take(&mut self, event: &Event) -> Result<(), Violation> {
        self.record(event)
    }
}

impl LoadClient {
    #[doc(hidden)]
    pub fn manner(&self) -> ClientOptions {
        self.options()
    }

    #[doc(hidden)]
    pub fn hang_up(&self) {
        self.disconnect();
    }
}

impl ResponseBody {
    #[doc(hidden)]
    pub async fn all(self) -> Result<(Bytes, u64), RequestError> {
        self.read_to_end().await
    }
}

impl Latency {
    #[doc(hidden)]
    pub fn ranks(&self) -> Percentiles {
        self.percentiles()
    }
}

impl Row {
    #[doc(hidden)]
    pub fn hold(&mut self, held: AchievedFraction) {
        self.set_achieved(held);
    }

    #[doc(hidden)]
    pub fn of(endpoint: &Endpoint, tally: &Tally, before: &UsageSnapshot) -> Result<Self, ProcessError> {
        endpoint.row(tally, before)
    }
}

impl Endpoint {
    #[doc(hidden)]
    pub fn reading(&self) -> Result<UsageSnapshot, ProcessError> {
        self.usage_snapshot()
    }

    #[doc(hidden)]
    pub async fn truth(&self, client: &LoadClient, kind: ResourceKind) -> Result<ExpectedState, RunError> {
        self.expected_state(client, kind).await
    }

    #[doc(hidden)]
    pub async fn truth_or_empty(
        &self,
        client: &LoadClient,
        kind: ResourceKind,
    ) -> Result<ExpectedState, RunError> {
        self.expected_state_or_empty(client, kind).await
    }

    #[doc(hidden)]
    pub fn wrong(&self, what: &str, wrong: Violation) -> RunError {
        self.violation_error(what, wrong)
    }

    #[doc(hidden)]
    pub fn unreadable(&self, what: &str, source: DecodeError) -> RunError {
        self.decode_error(what, source)
    }

    #[doc(hidden)]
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

impl Tally {
    #[doc(hidden)]
    pub fn take(&mut self, outcome: Outcome) {
        self.record(outcome);
    }

    #[doc(hidden)]
    pub fn answered(&mut self, latency: Duration, at: Instant) {
        self.record_response(latency, at);
    }

    #[doc(hidden)]
    pub fn failed(&mut self, error: &RequestError) {
        self.record_failure(error);
    }

    #[doc(hidden)]
    pub fn held(&self, schedule: &Schedule) -> AchievedFraction {
        self.achieved(schedule)
    }
}

impl Schedule {
    #[doc(hidden)]
    pub fn began(&self) -> Instant {
        self.started_at()
    }

    #[doc(hidden)]
    pub fn held(&self, came: Vec<Duration>, fastest: Duration) -> AchievedFraction {
        self.achieved(came, fastest)
    }
}

impl ServerPid {
    #[doc(hidden)]
    pub fn used(self) -> Result<ProcessUsage, ProcessError> {
        self.usage()
    }
}

impl Target {
    #[doc(hidden)]
    pub fn as_token(&self, token: &str) -> Result<Self, TargetError> {
        self.with_token(token)
    }
}

impl WriteFlow {
    #[doc(hidden)]
    pub fn of_all(writer: &Writer) -> Self {
        Self::all_objects(writer)
    }
}

impl Writer {
    #[doc(hidden)]
    pub async fn write_to(
        &self,
        (key, patch): (&ObjectKey, Patch),
        number: u64,
        due: Instant,
    ) -> Result<ResourceVersion, RequestError> {
        self.patch_object(key, patch, number, due).await
    }

    #[doc(hidden)]
    pub fn with_truth<T>(&self, look: impl FnOnce(&ExpectedState) -> T) -> T {
        self.with_expected(look)
    }

    #[doc(hidden)]
    pub async fn judge(
        &self,
        check: impl Fn(&ExpectedState) -> Result<(), Violation>,
    ) -> Result<(), Violation> {
        self.verify(check).await
    }
}

impl Client {
    #[doc(hidden)]
    pub async fn ask(&mut self, path: &str) -> anyhow::Result<Response<Incoming>> {
        self.send(path).await
    }
}

impl LocalMirror {
    #[doc(hidden)]
    pub fn watch(
        &self,
        pods: &PodMirror,
        (interest, after): (&Arc<Interest>, ResourceVersion),
        initial: Option<Snapshot>,
    ) -> ProxyBody {
        self.watch_body(pods, interest, after, initial)
    }
}

impl ShardPosition {
    #[doc(hidden)]
    pub fn bind_behind(self, common: &ClusterSetup, feed: SocketAddr) -> anyhow::Result<PeerPort> {
        self.bind_ranked_after(common, feed)
    }
}

impl ShardNode {
    #[doc(hidden)]
    pub async fn start(
        common: &ClusterSetup,
        (place, port): (ShardPosition, PeerPort),
        nodes: &[SocketAddr],
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Self> {
        Self::launch(common, place, port, nodes, lifecycle).await
    }
}

impl ProxyNode {
    #[doc(hidden)]
    pub async fn start(
        common: &ClusterSetup,
        (shards, nodes): (usize, &[SocketAddr]),
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Self> {
        Self::launch(common, shards, nodes, lifecycle).await
    }

    #[doc(hidden)]
    pub fn heard(&self) -> u64 {
        self.heartbeats()
    }
}

impl Table {
    #[doc(hidden)]
    pub fn bound(
        &mut self,
        what: &str,
        (measured, bound): (&str, &str),
        verdict: Verdict,
    ) -> anyhow::Result<()> {
        self.check(what, measured, bound, verdict)
    }
}

impl StreamVerifier {
    #[doc(hidden)]
    pub fn take(&mut self, piece: &[u8]) -> anyhow::Result<u64> {
        self.verify(piece)
    }
}

impl WeirServer {
    #[doc(hidden)]
    pub async fn start(
        origin: &UpstreamAccess,
        ids: &[MirrorId],
        (shards, bounds): (usize, WindowBounds),
        lifecycle: &Lifecycle,
    ) -> anyhow::Result<Self> {
        Self::launch(origin, ids, shards, bounds, lifecycle).await
    }
}

impl UpstreamAccess {
    #[doc(hidden)]
    pub async fn reach(&self, lifecycle: &Lifecycle) -> anyhow::Result<Upstream> {
        self.connect(lifecycle).await
    }
}

// The released type had these auto traits. Its TLS configuration never changes.
impl std::panic::UnwindSafe for client::Dialer {}
impl std::panic::RefUnwindSafe for client::Dialer {}
