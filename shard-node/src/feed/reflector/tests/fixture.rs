//! A test fixture: a simulated apiserver, a feed of its pods, and subscribers that check for gaps.

use std::sync::Mutex;

use super::super::super::handle::FeedHandle;
use super::super::super::metrics::FeedCounters;
use super::super::super::ring::RingBounds;
use super::super::*;
use super::servers::{Servers, Topology};
use super::{RingPoll, Subscription, next};
use crate::feed::discovery;
use crate::feed::freshness;
use crate::feed::freshness::tick::Tick;
use weir_core::message::{Change, FeedMessage, ListId};
use weir_core::statement::Statement;
use weir_core::{MirrorId, ResourceVersion};
use weir_daemon::{Lifecycle, StopCause};
use weir_sim::{Churn, ChurnShape, ClusterConfig, Record, Sim, SimConfig};

/// The timeout of every wait.
pub(super) const TIMEOUT: Duration = Duration::from_secs(20);

/// A feed in front of a simulated apiserver.
pub(super) struct FeedFixture {
    pub(super) sim: Sim,
    pub(super) feed: Arc<FeedHandle>,
    churn: Mutex<Churn>,
    lifecycle: Lifecycle,
    initial_revision: ResourceVersion,
    pub(super) servers: Servers,
}

/// A message that a subscriber received.
#[derive(Debug)]
pub(super) enum Received {
    Statement(Statement<Change>),
    Chunk { list: ListId, seq: u32, end: Option<ResourceVersion> },
    Restored(History),
    Behind,
}

/// A summary of the messages that a subscriber read.
#[derive(Debug, Default)]
pub(super) struct ReadSummary {
    /// The number of complete lists.
    pub(super) lists: usize,
    /// The start of the first statement.
    pub(super) first_after: Option<ResourceVersion>,
}

/// The minimum interval between ticks.
pub(super) const MIN_TICK_INTERVAL: Duration = Duration::from_millis(200);

fn pods() -> MirrorId {
    MirrorId::json("", "v1", "pods")
}

/// The next message, skipping `Written`.
pub(super) async fn receive(subscription: &Subscription) -> Received {
    loop {
        return match next(subscription).await {
            RingPoll::Behind => Received::Behind,
            RingPoll::Nothing => panic!("`next` waits for a message"),
            RingPoll::Message(message) => match &*message {
                FeedMessage::Written(_) => continue,
                FeedMessage::Statement(statement) => Received::Statement(statement.clone()),
                FeedMessage::List(chunk) => Received::Chunk {
                    list: chunk.list,
                    seq: chunk.seq,
                    end: chunk.is_last.then_some(chunk.at),
                },
                FeedMessage::Restored(history) => Received::Restored(*history),
            },
        };
    }
}

/// Reads up to `end`, asserting that statements have no gaps and lists no missing chunks.
pub(super) async fn read_to(subscription: &Subscription, end: ResourceVersion) -> ReadSummary {
    let mut read = ReadSummary::default();
    let mut position = None;
    let mut chunk = None;
    while position < Some(end) {
        match receive(subscription).await {
            Received::Statement(statement) => {
                read.first_after.get_or_insert(statement.after());
                assert!(
                    position
                        .is_none_or(|position| statement.after() <= position && position < statement.to())
                );
                position = Some(statement.to());
            }
            Received::Chunk { list, seq, end } => {
                assert_eq!(seq, chunk.filter(|(known, _)| *known == list).map_or(0, |(_, seq)| seq + 1));
                chunk = Some((list, seq));
                read.lists += usize::from(end.is_some());
                position = end.or(position);
            }
            Received::Restored(_) => position = None,
            Received::Behind => panic!("fell behind at {position:?}"),
        }
    }
    read
}

impl FeedFixture {
    pub(super) async fn start(seed: u64) -> Self {
        Self::bounded(seed, 1 << 20).await
    }

    /// Starts a feed whose ring holds `log_bytes` of log.
    pub(super) async fn bounded(seed: u64, log_bytes: usize) -> Self {
        Self::with_timeouts(seed, log_bytes, ReflectorTimeouts::default()).await
    }

    /// Starts a feed with custom timeouts.
    pub(super) async fn with_timeouts(seed: u64, log_bytes: usize, timeouts: ReflectorTimeouts) -> Self {
        Self::new(seed, log_bytes, timeouts, Topology::Http1).await
    }

    /// Starts a feed with this topology.
    pub(super) async fn with_topology(seed: u64, topology: Topology) -> Self {
        Self::new(seed, 1 << 20, ReflectorTimeouts::default(), topology).await
    }

    async fn new(seed: u64, log_bytes: usize, timeouts: ReflectorTimeouts, topology: Topology) -> Self {
        println!("seed {seed}");
        let cluster = ClusterConfig { seed, instances: topology.instances(), ..ClusterConfig::default() };
        let mut config = SimConfig { cluster, ..SimConfig::default() };
        if topology == Topology::TwoInstances {
            // A catch-up gets its bookmark after 100 ms.
            config.timing.last_bookmark = Duration::from_millis(2_900);
        }
        let sim = Sim::new(config);
        let churn = sim.with(|cluster| Churn::fill(cluster, seed, ChurnShape::default()));
        let lifecycle = Lifecycle::new();
        let (servers, upstream) = Servers::start(&sim, topology, &lifecycle).await;
        let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
        let spec = Arc::new(discovery::describe(&connection, &pods()).await.unwrap());
        let counters = FeedCounters::default();
        let tick = Tick::of(&spec, &"team-0".parse().unwrap(), &counters);
        let (probes, prober) = freshness::probe_channel(tick);
        let bounds = RingBounds { log_bytes, list_bytes: 1 << 20 };
        let feed = Arc::new(FeedHandle::new(probes, counters, bounds));
        let parts = ReflectorParts { upstream, spec, feed: feed.clone(), prober, first_instance: 0 };
        let reader = Reflector::new(parts, timeouts);
        let stop = lifecycle.token().clone();
        lifecycle.spawn("feed", async move {
            let _ = stop.run_until_cancelled(reader.run()).await;
        });
        let mut fixture = Self {
            sim,
            feed,
            churn: Mutex::new(churn),
            lifecycle,
            initial_revision: ResourceVersion::ZERO,
            servers,
        };
        fixture.initial_revision = fixture.last_write();
        fixture
    }

    /// Makes `pods` changes to pods.
    pub(super) fn write(&self, pods: usize) {
        let mut churn = self.churn.lock().unwrap();
        let before = self.pod_changes().len();
        while self.pod_changes().len() < before + pods {
            self.sim.with(|cluster| churn.step(cluster));
        }
    }

    /// Creates `pods` pods.
    pub(super) fn fill(&self, pods: usize) {
        let resource = self.sim.resource("pods").unwrap();
        for number in 0..pods {
            let body = format!(r#"{{"metadata":{{"name":"one-of-many-{number}"}}}}"#);
            let body = weir_sim::Node::parse(body.as_bytes()).unwrap();
            let namespace = Some("team-0".to_owned());
            self.sim.apply(weir_sim::Op::Create { resource, namespace, body }).unwrap();
        }
    }

    /// Makes `changes` changes to other resources.
    pub(super) fn write_others(&self, changes: usize) {
        let resource = self.sim.resource("namespaces").unwrap();
        for number in 0..changes {
            let body = format!(r#"{{"metadata":{{"generateName":"other-","labels":{{"n":"{number}"}}}}}}"#);
            let body = weir_sim::Node::parse(body.as_bytes()).unwrap();
            self.sim.apply(weir_sim::Op::Create { resource, namespace: None, body }).unwrap();
        }
    }

    /// The revision of the last change to a pod.
    pub(super) fn last_write(&self) -> ResourceVersion {
        *self.pod_changes().last().unwrap()
    }

    /// The revision of the last change to a pod before the feed started.
    pub(super) fn initial_revision(&self) -> ResourceVersion {
        self.initial_revision
    }

    /// Advances the feed to upstream's current revision, while nothing is written.
    pub(super) async fn catch_up(&self) {
        let now = loop {
            // Probes are rejected until the feed has a connection.
            match self.feed.newest(true).await {
                Some(now) => break now,
                None => tokio::task::yield_now().await,
            }
        };
        self.wait_for_position(now).await;
    }

    /// Creates the pod that ticks are written to.
    pub(super) fn create_tick(&self) {
        let resource = self.sim.resource("pods").unwrap();
        let body = weir_sim::Node::parse(br#"{"metadata":{"name":"weir-tick"}}"#).unwrap();
        let namespace = Some("team-0".to_owned());
        self.sim.apply(weir_sim::Op::Create { resource, namespace, body }).unwrap();
    }

    /// The status codes of the ticks since the last call.
    pub(super) fn ticks(&self) -> Vec<u16> {
        let path = "/api/v1/namespaces/team-0/pods/weir-tick?";
        let is_tick = |line: &weir_sim::RequestLine| line.verb == "patch" && line.uri.starts_with(path);
        self.sim.take_requests().into_iter().filter(is_tick).map(|line| line.code).collect()
    }

    /// Waits until the feed can send probes.
    pub(super) async fn wait_until_connected(&self) {
        while self.feed.newest(false).await.is_none() {
            tokio::task::yield_now().await;
        }
    }

    /// Waits until the feed has reached a revision.
    pub(super) async fn wait_for_position(&self, revision: ResourceVersion) {
        let deadline = Instant::now() + TIMEOUT;
        while self.feed.position() < Some(revision) {
            assert!(Instant::now() < deadline);
            tokio::task::yield_now().await;
        }
    }

    /// Drops the instance's watch history.
    pub(super) fn forget_history(&self) {
        self.sim.instance(0).forget_history(self.sim.resource("pods").unwrap());
    }

    /// Makes changes that the feed cannot watch: its watch is cut and the history is dropped.
    pub(super) fn write_unwatched(&self, change: impl FnOnce()) {
        let instance = self.sim.instance(0);
        instance.hold();
        change();
        instance.cut_streams();
        instance.restart();
        instance.catch_up();
        self.forget_history();
    }

    /// Restores the last backup, which starts a new history.
    pub(super) fn restore(&self) {
        self.sim.restore();
    }

    /// The number of list requests for all pods since the last call.
    pub(super) fn lists(&self) -> usize {
        let requests = self.sim.take_requests();
        let is_list = |uri: &str| uri.starts_with("/api/v1/pods?limit=") && !uri.contains("fieldSelector");
        requests.iter().filter(|request| request.verb == "list" && is_list(&request.uri)).count()
    }

    pub(super) fn counters(&self) -> &FeedCounters {
        self.feed.counters()
    }

    /// Lists, late lists, watches, backfills, restores.
    pub(super) fn counts(&self) -> [u64; 5] {
        let counters = self.feed.counters();
        [&counters.lists, &counters.late_lists, &counters.watches, &counters.backfills, &counters.restores]
            .map(prometheus_client::metrics::counter::Counter::get)
    }

    fn pod_changes(&self) -> Vec<ResourceVersion> {
        let resource = self.sim.resource("pods").unwrap();
        let of = |record: Record| match record {
            Record::Event(event) if event.resource == resource => Some(event.rv),
            Record::Event(_) | Record::Upheaval(_) => None,
        };
        self.sim.log().into_iter().filter_map(of).collect()
    }
}

impl Drop for FeedFixture {
    fn drop(&mut self) {
        let is_healthy = !self.lifecycle.is_stopping();
        self.lifecycle.stop(StopCause::Requested);
        assert!(is_healthy || std::thread::panicking(), "a task of the feed panicked");
    }
}
