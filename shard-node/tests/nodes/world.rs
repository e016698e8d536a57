//! A test fixture: several shard nodes in one process, in front of a simulated apiserver. Sockets, HTTP/2 and
//! the services between them are real. Each node has its own lifecycle, so it can be killed separately.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, interval, timeout};
use weir_core::policy::MirrorPolicy;
use weir_core::{MirrorId, ResourceVersion, Slot, SlotSet, WindowBounds};
use weir_daemon::{Lifecycle, StopCause};
use weir_peer::members::{Members, NodeAddress, StaticNode};
use weir_peer::{Dialer, PeerPort, PeerServer};
use weir_shard_node::{
    FeedMetrics, FeedRegistry, FeedRegistryMetrics, FeedRegistryOptions, FeedRegistryParts, FeedService,
    FollowTimeouts, Host, HostMetrics, HostParts, HostedMirror, IDLE_TIMEOUT, LivenessService, ServedMirrors,
    ShardService, ShardServiceMetrics,
};
use weir_sim::{
    Churn, ChurnShape, ClusterConfig, EventType, Handle, Listen, LogDisruption, Record, Sim, SimConfig,
};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

/// The timeout of every wait.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(30);

/// Subscription timeouts that are short enough for tests.
pub(crate) const FOLLOW_TIMEOUTS: FollowTimeouts = FollowTimeouts {
    first_choice: Duration::from_secs(10),
    back_for: Duration::from_millis(300),
    silent: Duration::from_millis(500),
    behind: Duration::from_millis(500),
    suspended: Duration::from_secs(60),
};

/// The simulated cluster and the state that all nodes share.
pub(crate) struct World {
    pub(crate) sim: Sim,
    /// The timeouts of the nodes that start from now on.
    pub(crate) timeouts: FollowTimeouts,
    churn: Mutex<Churn>,
    instances: Vec<Handle>,
    directory: PathBuf,
}

/// The configuration of a node.
#[derive(Clone, Debug)]
pub(crate) struct NodeConfig {
    pub(crate) slots: SlotSet,
    /// Its view of the members.
    pub(crate) members: Vec<NodeAddress>,
    pub(crate) bounds: WindowBounds,
    /// The upstream instance that it lists first.
    pub(crate) instance: usize,
    /// Its member address, if that differs from its listening address.
    pub(crate) own: Option<SocketAddr>,
    /// How long a mirror keeps running without sessions.
    pub(crate) idle: Duration,
}

/// One shard node.
pub(crate) struct TestNode {
    pub(crate) host: Arc<Host>,
    pub(crate) address: SocketAddr,
    pub(crate) metrics: HostMetrics,
    lifecycle: Lifecycle,
    is_killed: bool,
}

pub(crate) fn pods() -> MirrorId {
    MirrorId::json("", "v1", "pods")
}

/// Polls until a condition holds.
pub(crate) async fn until(description: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + TIMEOUT;
    let mut tick = interval(Duration::from_millis(5));
    while !condition() {
        assert!(Instant::now() < deadline, "timed out waiting until {description}");
        tick.tick().await;
    }
}

impl World {
    pub(crate) async fn start(seed: u64) -> Self {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        println!("seed {seed}");
        #[expect(clippy::disallowed_methods, reason = "a switch for test logs, not configuration")]
        if std::env::var("WEIR_LOG").is_ok() {
            // This succeeds only once per process.
            let _ = weir_daemon::telemetry::start(weir_daemon::telemetry::LogFormat::Text, None);
        }
        let cluster = ClusterConfig { seed, ..ClusterConfig::default() };
        let sim = Sim::new(SimConfig { cluster, ..SimConfig::default() });
        let churn = sim.with(|cluster| Churn::fill(cluster, seed, ChurnShape::default()));
        let mut instances = Vec::new();
        for index in 0..2 {
            instances.push(sim.serve(index, Listen::default()).await.unwrap());
        }
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let directory = std::env::temp_dir().join(format!("weir-nodes-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: sim\n\
             clusters: [{{name: sim, cluster: {{server: \"http://{}\"}}}}]\n\
             users: [{{name: sim, user: {{token: admin}}}}]\n\
             contexts: [{{name: sim, context: {{cluster: sim, user: sim}}}}]\n",
            instances[0].addr()
        );
        std::fs::write(directory.join("kubeconfig"), kubeconfig).unwrap();
        Self { sim, timeouts: FOLLOW_TIMEOUTS, churn: Mutex::new(churn), instances, directory }
    }

    /// Makes random writes, many of them to pods.
    pub(crate) fn write(&self, steps: usize) {
        let mut churn = self.churn.lock().unwrap();
        for _ in 0..steps {
            self.sim.with(|cluster| churn.step(cluster));
        }
    }

    /// The expected pods in some slots, and the revision of the last change to any pod.
    pub(crate) fn expected_pods(&self, slots: &SlotSet) -> (BTreeMap<String, u64>, ResourceVersion) {
        let resource = self.sim.resource("pods").unwrap();
        let mut events = Vec::new();
        for record in self.sim.log() {
            match record {
                Record::Event(event) if event.resource == resource => events.push(event),
                Record::Upheaval(LogDisruption::Restored(at)) => events.retain(|event| event.rv <= at),
                Record::Event(_) | Record::Upheaval(_) => {}
            }
        }
        let last = events.last().map_or(ResourceVersion::ZERO, |event| event.rv);
        let mut pods = BTreeMap::new();
        for event in events.iter().filter(|event| slots.contains(Slot::of_uid(event.uid()))) {
            let key = event.key().as_str().to_owned();
            match event.event {
                EventType::Added | EventType::Modified => drop(pods.insert(key, event.rv.get())),
                EventType::Deleted => drop(pods.remove(&key)),
            }
        }
        (pods, last)
    }

    /// Binds ports for `count` nodes, in order of preference as the feed of pods.
    pub(crate) fn ports(count: usize) -> Vec<PeerPort> {
        // On 127.0.0.1, another test's connection could take the port of a killed node before it returns. Only Linux
        // has further loopback addresses by default.
        let [a, b]: [u8; 2] = rand::random();
        let ip = if cfg!(target_os = "linux") { [127, 67, a, b.clamp(1, 254)] } else { [127, 0, 0, 1] };
        let mut ports: Vec<_> =
            (0..count).map(|_| PeerPort::bind(SocketAddr::from((ip, 0)), None).unwrap()).collect();
        let names: Vec<_> = ports.iter().map(|port| port.local_address().to_string()).collect();
        let order = weir_core::rendezvous::order(names.iter().map(String::as_str), &pods());
        ports.sort_by_key(|port| order.iter().position(|name| *name == port.local_address().to_string()));
        ports
    }

    /// The configuration of a node with these slots and members.
    pub(crate) fn config(slots: SlotSet, members: &[SocketAddr]) -> NodeConfig {
        let members = members.iter().copied().map(NodeAddress::from).collect();
        NodeConfig {
            slots,
            members,
            bounds: WindowBounds::default(),
            instance: 0,
            own: None,
            idle: IDLE_TIMEOUT,
        }
    }

    /// Starts a node's server. `TestNode::ready` starts its initial mirrors.
    pub(crate) async fn node(&self, port: PeerPort, config: NodeConfig) -> TestNode {
        let NodeConfig { slots, members, bounds, instance, own, idle } = config;
        let lifecycle = Lifecycle::new();
        let address = port.local_address();
        let origin = Origin::Kubeconfig { path: Some(self.directory.join("kubeconfig")), context: None };
        let mut urls: Vec<_> =
            self.instances.iter().map(|one| format!("http://{}", one.addr()).parse().unwrap()).collect();
        urls.rotate_left(instance);
        let upstream = Upstream::load(UpstreamOptions::new(origin, urls), &lifecycle).await.unwrap();
        let alone = members.is_empty().then(|| NodeAddress::from(address));
        let members = members.into_iter().chain(alone);
        let nodes = members.map(|address| StaticNode { index: 0, count: 1, address });
        let metrics = HostMetrics::default();
        let host = Host::new(HostParts {
            upstream,
            lifecycle: lifecycle.clone(),
            members: Members::fixed(nodes.collect()).unwrap(),
            dialer: Dialer::new(None, lifecycle.clone()),
            own: own.unwrap_or(address).into(),
            slots,
            bounds,
            policy: MirrorPolicy::default(),
            idle,
            limits: self.timeouts,
            metrics: metrics.clone(),
            tick: None,
        });
        let shard = ShardService::new(
            ServedMirrors::of(host.clone()),
            lifecycle.clone(),
            ShardServiceMetrics::default(),
        );
        let feed = FeedService::new(host.feeds().clone(), lifecycle.clone());
        let server = PeerServer::new(feed, shard, LivenessService(host.feeds().clone()), lifecycle.clone());
        lifecycle.spawn_critical("peers", server.run(port));
        TestNode { host, address, metrics, lifecycle, is_killed: false }
    }

    /// Waits until the nodes have caught up, and compares their pods with the expected state.
    pub(crate) async fn compare(&self, nodes: &[&TestNode]) {
        for node in nodes {
            let (expected, last) = self.expected_pods(&node.host.slots());
            let pods = node.pods().await;
            let has_caught_up = || pods.cell.window().is_some_and(|window| window.frontier >= last);
            until(&format!("{} at {last}", node.address), has_caught_up).await;
            assert_eq!(crate::content::content(&pods, None), expected, "{}", node.address);
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        drop(std::fs::remove_dir_all(&self.directory));
    }
}

impl TestNode {
    /// The mirror of pods, started if necessary.
    pub(crate) async fn pods(&self) -> Arc<HostedMirror> {
        timeout(TIMEOUT, self.host.attach(&pods()))
            .await
            .expect("attached in time")
            .expect("pods are mirrored")
    }

    /// Starts the node's initial mirrors and waits for them.
    pub(crate) async fn ready(&self) {
        timeout(TIMEOUT, self.host.start()).await.expect("ready in time");
    }

    /// The number of lists of pods that its feeds have read.
    pub(crate) fn lists(&self) -> u64 {
        self.metrics.feed.of(&pods().resource).lists.get()
    }

    /// A separate feed registry on the node's upstream, with a short idle timeout.
    pub(crate) fn short_lived_feeds(&self) -> Arc<FeedRegistry> {
        let upstream = self.host.feeds().upstream().clone();
        let parts = FeedRegistryParts {
            upstream,
            lifecycle: self.lifecycle.clone(),
            feed_metrics: FeedMetrics::default(),
            metrics: FeedRegistryMetrics::default(),
        };
        let mut options = FeedRegistryOptions::default();
        options.idle_timeout = Duration::from_millis(100);
        Arc::new(FeedRegistry::new(parts, options))
    }

    /// Whether it runs a feed of pods that has subscribers.
    pub(crate) fn is_feed(&self) -> bool {
        self.host.feeds().running(&pods()).is_some_and(|feed| feed.handle.subscribers() > 0)
    }

    /// Spawns a task that ends with the node.
    pub(crate) fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        let stop = self.lifecycle.token().clone();
        self.lifecycle.spawn("test", async move {
            // Cancellation and completion need no different handling.
            let _ = stop.run_until_cancelled(task).await;
        });
    }

    /// Kills the node without a graceful shutdown.
    pub(crate) async fn kill(mut self) -> SocketAddr {
        self.is_killed = true;
        self.lifecycle.stop(StopCause::Requested);
        let stopped = self.lifecycle.stopped(Duration::ZERO).await;
        assert_eq!(stopped.cause, StopCause::Requested);
        until("its tasks are gone", || self.lifecycle.is_empty()).await;
        self.address
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        let is_healthy = self.is_killed || !self.lifecycle.is_stopping();
        self.lifecycle.stop(StopCause::Requested);
        assert!(is_healthy || std::thread::panicking(), "a task of the node panicked or ended");
    }
}
