//! The test fixture: weir in either topology, a simulated apiserver with two instances, and a client. TLS,
//! HTTP/2, tokens, access reviews and the kubeconfig are real.
//!
//! Dropping a world stops it. A panic in one of weir's tasks fails the test even if no client noticed.

mod audit;
mod changes;
mod cluster;
mod informers;
mod kubelets;
mod memory;
mod pki;
mod pods;
mod requests;

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use prometheus_client::registry::Registry;
use tokio::time::Instant;
use weir_core::policy::{MirrorPolicy, Preload};
use weir_core::{GroupResource, ResourceVersion, WindowBounds};
use weir_daemon::admin::metrics::Metrics;
use weir_daemon::clients::{ClientPort, ClientTls, ListenerCertificate};
use weir_daemon::memory_pressure::MemoryPressure;
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::{Lifecycle, Readiness, StopCause};
use weir_proxy::{
    Authorizer, AuthorizerOptions, Backing, CHECK_INTERVAL, COMPACTION_INTERVAL, ClientLimiter, ClientLimits,
    ConnectionLimits, DEFAULT_DIRECT_READS, DEFAULT_RECHECK_RATE, DecisionLimits, DefaultAudit, Drain,
    HEADER_TIMEOUT, IDLE_TIMEOUT, Mirror, MirrorOptions, MirrorState, Mirrors, Observer, Passthrough,
    PodReader, Proxy, ProxyOptions, ProxyParts, RbacReader, RecheckLimits, Rechecks, ResourceNames,
    Server as ProxyServer, ServerOptions, UpstreamAuthorizers, WRITE_TIMEOUT,
};
use weir_shard_node::TickNamespace;
use weir_sim::{
    Churn, ChurnShape, ClusterConfig, PolicyRule, RequestLine, Sim, SimConfig, User, UserLookups,
};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

pub(crate) use self::cluster::define_rbac;
use self::cluster::{Directory, Instance};
pub(crate) use self::pki::Pki;
use crate::client::{BufferedResponse, Client, Repeats, Server, TIMEOUT};
use crate::fleet::{Fleet, FleetOptions};
use crate::network::{Polls, patience, timeout};
use crate::oracle::Collection;
use crate::relay::Relays;

/// Where a world's shards run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Topology {
    OneProcess,
    Nodes,
}

impl Topology {
    pub(crate) const BOTH: [Self; 2] = [Self::OneProcess, Self::Nodes];

    /// The topology of tests that choose none.
    fn from_environment() -> Self {
        match std::env::var_os("WEIR_TOPOLOGY") {
            Some(name) if name == "nodes" => Self::Nodes,
            _ => Self::OneProcess,
        }
    }
}

/// Per-test settings.
pub(crate) struct Settings {
    pub(crate) sim: SimConfig,
    pub(crate) shape: ChurnShape,
    pub(crate) bounds: WindowBounds,
    pub(crate) shards: usize,
    /// The interval of periodic self-checks.
    pub(crate) check_interval: Duration,
    /// How long a mirror does not serve after its second failed check.
    pub(crate) min_suspension: Duration,
    pub(crate) topology: Topology,
    /// Options of the shard nodes, if the topology has any.
    pub(crate) fleet: FleetOptions,
    /// Mirrors that load at startup. If empty, resources are mirrored on demand.
    pub(crate) mirrors: Vec<&'static str>,
    /// Further mirrors that load at startup.
    pub(crate) preloads: Vec<Preload>,
    /// The idle timeout of on-demand mirrors.
    pub(crate) idle: Duration,
    /// The timeout of a freshness proof; `None` for weir's default.
    pub(crate) proof_timeout: Option<Duration>,
    /// How long a read waits before it may be passed through.
    pub(crate) passthrough_delay: Duration,
    /// The budget of direct reads. With none, every consistent read takes a proof.
    pub(crate) direct_reads: u32,
    /// Gets the checks of `/readyz?serving`.
    pub(crate) readiness: Option<Readiness>,
    /// The most watches that fall back to upstream.
    pub(crate) fallback_watches: usize,
    /// Upstream's assumed compaction interval.
    pub(crate) compaction_interval: Duration,
    /// The namespace of tick objects; `None` disables ticks.
    pub(crate) tick_namespace: Option<&'static str>,
    /// Per-client limits.
    pub(crate) limits: ClientLimits,
    /// Limits on client connections.
    pub(crate) connection_limits: ConnectionLimits,
    /// How long a connection may take to send a request.
    pub(crate) header_timeout: Duration,
    /// How long a response may stay unread.
    pub(crate) write_timeout: Duration,
    /// Whether weir accepts client certificates and acts as a front proxy.
    pub(crate) has_certificates: bool,
    /// The probability that a request triggers a GOAWAY.
    pub(crate) goaway_chance: f64,
    /// Whether weir reaches upstream through relays, which [`World::cut`] needs.
    pub(crate) has_relays: bool,
    /// Whether shard nodes bypass those relays.
    pub(crate) has_direct_nodes: bool,
    /// The authorizers that weir evaluates itself.
    pub(crate) authorizers: UpstreamAuthorizers,
    /// Whether they count although an instance has its authorizers in a file.
    pub(crate) trusts_authorization_config: bool,
    /// The timing of authorization re-checks.
    pub(crate) recheck_limits: RecheckLimits,
    /// The most re-checks per second.
    pub(crate) recheck_qps: u32,
    /// The audited resource. Events go to [`World::audit_log`].
    pub(crate) audited: Option<&'static str>,
    /// The audit of all other resources, which is that of a weir on loopback.
    pub(crate) default_audit: DefaultAudit,
    /// An additional audit sink.
    pub(crate) webhook: Option<Upstream>,
    /// The observer of the proxy's requests.
    pub(crate) observer: Observer,
    /// The resolver of the names in shard prefixes.
    pub(crate) resource_names: Option<Arc<dyn ResourceNames>>,
    /// Prepares the simulator before weir starts.
    pub(crate) before: fn(&Sim),
}

/// A running weir with its upstream and a client.
pub(crate) struct World {
    pub(crate) sim: Sim,
    pub(crate) client: Client,
    pub(crate) lifecycle: Lifecycle,
    pub(crate) mirrors: Arc<Mirrors>,
    fleet: Option<Fleet>,
    pub(crate) tasks: Lifecycle,
    /// The proxy's per-client limiter.
    pub(crate) clients: ClientLimiter,
    metrics: Metrics,
    observer: Observer,
    /// Decides which requests are rejected at the memory limit.
    memory_pressure: MemoryPressure,
    churn: Arc<Mutex<Churn>>,
    is_stopped: bool,
    pki: Pki,
    requests: Mutex<Vec<RequestLine>>,
    instances: Vec<Instance>,
    /// One group of relays per instance.
    relays: Vec<Relays>,
    directory: Directory,
}

/// The inputs of a world's proxy.
struct ProxyInputs<'a> {
    mirrors: &'a Arc<Mirrors>,
    memory_pressure: &'a MemoryPressure,
    clients: &'a ClientLimiter,
    upstream: Upstream,
}

/// An administrator's token.
pub(crate) const ADMIN: &str = "admin";
/// weir's token: an administrator's, unless a test restricts it.
pub(crate) const WEIR: &str = "weir-token";
/// The token of a user who may only read ConfigMaps in `team-0`.
pub(crate) const BOB: &str = "bob-token";

impl Settings {
    fn new(seed: u64) -> Self {
        let reader = PolicyRule::new(&["get", "list", "watch"], "", &["configmaps"]).in_namespace("team-0");
        let bob = User::named("bob").with_rule(reader);
        let users = [(ADMIN, User::admin("admin")), (WEIR, User::admin("weir")), (BOB, bob)];
        let users = users.map(|(token, user)| (token.to_owned(), user)).to_vec();
        Self {
            sim: SimConfig {
                cluster: ClusterConfig { seed, ..ClusterConfig::default() },
                users,
                ..SimConfig::default()
            },
            shape: ChurnShape::default(),
            bounds: WindowBounds::default(),
            shards: 4,
            check_interval: CHECK_INTERVAL,
            min_suspension: MirrorOptions::default().min_suspension,
            topology: Topology::from_environment(),
            fleet: Default::default(),
            mirrors: vec!["pods", "configmaps", "nodes", "gauges.metering.weir.test"],
            preloads: Vec::new(),
            idle: IDLE_TIMEOUT,
            proof_timeout: None,
            passthrough_delay: ProxyOptions::default().passthrough_delay,
            direct_reads: DEFAULT_DIRECT_READS,
            readiness: None,
            fallback_watches: ProxyOptions::default().fallback_watches,
            compaction_interval: COMPACTION_INTERVAL,
            tick_namespace: None,
            limits: ClientLimits::default(),
            connection_limits: ConnectionLimits::default(),
            header_timeout: HEADER_TIMEOUT,
            write_timeout: WRITE_TIMEOUT,
            has_certificates: false,
            goaway_chance: 0.0,
            has_relays: false,
            has_direct_nodes: false,
            recheck_limits: RecheckLimits::default(),
            authorizers: UpstreamAuthorizers::Auto,
            trusts_authorization_config: false,
            recheck_qps: DEFAULT_RECHECK_RATE.get(),
            audited: None,
            default_audit: DefaultAudit::Secrets,
            webhook: None,
            observer: Observer::default(),
            resource_names: None,
            before: |_| {},
        }
    }

    /// The mirror policy.
    pub(crate) fn policy(&self) -> MirrorPolicy {
        let named = self.mirrors.iter().map(|name| GroupResource::parse(name).into()).collect();
        MirrorPolicy { named, preloads: self.preloads.clone() }
    }

    fn mirror_options(&self) -> MirrorOptions {
        MirrorOptions {
            policy: self.policy(),
            idle_timeout: self.idle,
            proof_timeout: self.proof_timeout,
            check_interval: self.check_interval,
            min_suspension: self.min_suspension,
            compaction_interval: self.compaction_interval,
            ..MirrorOptions::default()
        }
    }

    /// The tick namespace, parsed.
    pub(crate) fn tick(&self) -> Option<TickNamespace> {
        self.tick_namespace.map(|namespace| namespace.parse().unwrap())
    }

    /// Starts the shards and the configured mirrors, and waits until those are ready.
    async fn start_mirrors(
        &self,
        upstream: &Upstream,
        options: &UpstreamOptions,
        lifecycle: &Lifecycle,
    ) -> (Option<Fleet>, Arc<Mirrors>) {
        let build = |backing, local_replicas| {
            let options = MirrorOptions { local_replicas, ..self.mirror_options() };
            Mirrors::new(upstream.clone(), lifecycle.clone(), backing, options)
        };
        if self.topology == Topology::Nodes {
            let (fleet, backing) = Fleet::start(self, options, lifecycle).await;
            let mirrors = build(backing, fleet.local_replicas(lifecycle));
            let mirrors = timeout(TIMEOUT, fleet.start_mirrors(mirrors, lifecycle)).await;
            return (Some(fleet), mirrors.expect("mirrors ready in time"));
        }
        let mirrors = Arc::new(build(
            Backing::Local { shards: self.shards, bounds: self.bounds, tick: self.tick() },
            None,
        ));
        timeout(TIMEOUT, mirrors.start_configured()).await.expect("mirrors ready in time").unwrap();
        (None, mirrors)
    }

    /// Starts the proxy with authorization, auditing and metrics.
    fn serve(
        &self,
        parts: ProxyInputs<'_>,
        directory: &Directory,
        pki: &Pki,
        lifecycle: &Lifecycle,
    ) -> (Server, Metrics) {
        let ProxyInputs { mirrors, memory_pressure, clients, upstream } = parts;
        let (audit, audited) = self.audit(directory, lifecycle);
        // The cache frees memory in real time, which on a busy machine passes faster than simulated time.
        let mut decisions = DecisionLimits::default();
        decisions.kept = Duration::from_secs(300);
        let options = AuthorizerOptions {
            decisions,
            upstream_authorizers: self.authorizers,
            trusts_authorization_config: self.trusts_authorization_config,
            rechecks: self.recheck_limits,
            audit_policy: audited,
        };
        let authorizer = Authorizer::new(upstream.clone(), options);
        spawn_authorization(&authorizer, self.recheck_qps, &upstream, mirrors, lifecycle);
        let metrics = Metrics::new("tests", lifecycle);
        let passthrough = Passthrough::new(upstream.clone(), lifecycle.clone(), Drain::new());
        let Self { passthrough_delay, direct_reads, fallback_watches, .. } = *self;
        let options =
            ProxyOptions { fallback_watches, direct_reads, passthrough_delay, ..ProxyOptions::default() };
        let parts = ProxyParts {
            mirrors: mirrors.clone(),
            authorizer: authorizer.clone(),
            passthrough,
            clients: clients.clone(),
            memory_pressure: memory_pressure.clone(),
            audit: audit.clone(),
            observer: self.observer.clone(),
            resource_names: self.resource_names.clone(),
        };
        let proxy = Proxy::new(parts, options);
        let server = metrics.with_registry(|registry| {
            authorizer.register(registry);
            upstream.register(registry);
            audit.register(registry);
            self.listen(proxy, &upstream, lifecycle, pki, registry)
        });
        (server, metrics)
    }

    /// Serves the proxy on a free port.
    fn listen(
        &self,
        proxy: Proxy,
        upstream: &Upstream,
        lifecycle: &Lifecycle,
        pki: &Pki,
        registry: &mut Registry,
    ) -> Server {
        let client_ca = self.has_certificates.then(|| pki.client_ca());
        let tls = ClientTls::new(ListenerCertificate::Loopback, client_ca).unwrap();
        let port = ClientPort::bind("127.0.0.1:0".parse().unwrap(), tls.clone()).unwrap();
        let server = Server::new(port.local_address(), tls.ca_pem().unwrap());
        let options = ServerOptions {
            limits: self.connection_limits,
            header_timeout: self.header_timeout,
            write_timeout: self.write_timeout,
            goaway_chance: Some(self.goaway_chance),
        };
        let proxy = ProxyServer::new(Arc::new(proxy), lifecycle.clone(), options);
        proxy.register(registry);
        if let Some(readiness) = self.readiness.clone() {
            lifecycle
                .spawn_until_shutdown("serving", proxy.follow_serving(upstream.clone(), None, readiness));
        }
        lifecycle.spawn_critical("listener", proxy.run(port));
        server
    }

    /// Adds administrators with the tokens `reader-0`, `reader-1` and so on.
    pub(crate) fn add_readers(&mut self, count: usize) {
        let reader = |name: String| (name.clone(), User::admin(&name));
        self.sim.users.extend((0..count).map(|number| reader(format!("reader-{number}"))));
    }

    /// Limits the mirrors' windows to five events.
    pub(crate) fn use_small_window(&mut self) {
        self.bounds = WindowBounds {
            max_events: 5,
            free_bytes: 0,
            max_percent_of_live: 0,
            min_age: Duration::ZERO,
            ..WindowBounds::default()
        };
    }
}

impl World {
    /// Starts a world that mirrors pods, ConfigMaps, nodes and gauges.
    pub(crate) async fn start(seed: u64) -> Self {
        Self::with(seed, |_| {}).await
    }

    /// Like [`World::with`], but always over shard nodes.
    pub(crate) async fn over_nodes(seed: u64, change: impl FnOnce(&mut Settings)) -> Self {
        let world = Self::with(seed, |settings| {
            settings.topology = Topology::Nodes;
            change(settings);
        });
        world.await
    }

    /// Like [`World::with`], but without direct reads, so that a consistent read of any size takes a proof.
    pub(crate) async fn proving(seed: u64, change: impl FnOnce(&mut Settings)) -> Self {
        let world = Self::with(seed, |settings| {
            settings.direct_reads = 0;
            change(settings);
        });
        world.await
    }

    pub(crate) async fn with(seed: u64, change: impl FnOnce(&mut Settings)) -> Self {
        println!("seed {seed}");
        prepare_process();
        let mut settings = Settings::new(seed);
        change(&mut settings);
        let sim = Sim::new(settings.sim.clone());
        sim.with(cluster::define_gauges);
        let churn = sim.with(|cluster| Churn::fill(cluster, seed, settings.shape));
        (settings.before)(&sim);
        let directory = Directory::new();
        let pki = Pki::new(&directory.0);
        let instances = cluster::serve(&sim, &directory, &pki);
        let lifecycle = Lifecycle::new();
        let origin = Origin::Kubeconfig { path: Some(directory.0.join("kubeconfig")), context: None };
        let tasks = Lifecycle::new();
        let relays: Vec<_> = instances.iter().map(|_| Relays::new(tasks.clone())).collect();
        let urls = cluster::urls(&instances, settings.has_relays.then_some(&relays));
        let own = UpstreamOptions::new(origin, urls);
        let mut options = own.clone();
        if settings.has_direct_nodes {
            options.urls = cluster::urls(&instances, None);
        }
        let upstream = Upstream::load(own, &lifecycle).await.unwrap();
        if settings.has_certificates {
            upstream.enable_front_proxy(pki.front_proxy(), &lifecycle, &ReloadMetrics::default()).unwrap();
        }
        upstream.follow_readiness();
        let (fleet, mirrors) = Box::pin(settings.start_mirrors(&upstream, &options, &lifecycle)).await;
        let (memory_pressure, clients) = (MemoryPressure::default(), ClientLimiter::new(settings.limits));
        let parts =
            ProxyInputs { mirrors: &mirrors, memory_pressure: &memory_pressure, clients: &clients, upstream };
        let (server, metrics) = settings.serve(parts, &directory, &pki, &lifecycle);
        let client =
            Client::new(server, ADMIN, tasks.clone()).repeating(Repeats::of(settings.observer.clone()));
        let (churn, requests) = (Arc::new(Mutex::new(churn)), Mutex::default());
        let world = Self {
            sim,
            client,
            lifecycle,
            mirrors,
            fleet,
            tasks,
            clients,
            metrics,
            memory_pressure,
            observer: settings.observer.clone(),
            churn,
            is_stopped: false,
            pki,
            requests,
            instances,
            relays,
            directory,
        };
        // A fault before a feed's first watch would miss it, and the simulator keeps the feed's connection.
        for name in &settings.mirrors {
            world.feed_instance(&world.collection(name)).await;
        }
        world
    }

    /// The shard nodes.
    pub(crate) fn fleet(&self) -> &Fleet {
        self.fleet.as_ref().expect("the world runs over shard nodes")
    }

    /// The number of shard nodes, which is zero in the single-process topology.
    pub(crate) fn shard_nodes(&self) -> usize {
        self.fleet.as_ref().map_or(0, Fleet::len)
    }

    /// The number of connections to shard nodes that the proxy opens lazily and keeps.
    pub(crate) fn kept_connections(&self) -> usize {
        self.fleet.as_ref().map_or(0, Fleet::kept_connections)
    }

    /// The world's CAs.
    pub(crate) fn pki(&self) -> &Pki {
        &self.pki
    }

    /// A client that connects directly to an upstream instance.
    pub(crate) fn upstream(&self, instance: usize) -> Client {
        let server = self.instances[instance].server.clone();
        Client::new(server, ADMIN, self.tasks.clone()).with_header("user-agent", "oracle")
    }

    /// Whether weir's metric shows an instance in this state.
    pub(crate) fn sees_instance_as(&self, instance: usize, state: &str) -> bool {
        let address = self.instances[instance].server.address;
        self.metric(&format!(r#"weir_apiserver_state{{apiserver="{address}",state="{state}"}}"#)) > 0.0
    }

    /// Kills an upstream instance.
    pub(crate) fn kill(&self, instance: usize) {
        drop(self.instances[instance].handle.lock().unwrap().take());
    }

    /// Makes both instances send GOAWAY on every connection.
    pub(crate) fn go_away(&self) {
        for instance in &self.instances {
            instance.handle.lock().unwrap().as_ref().unwrap().go_away();
        }
    }

    /// Holds or releases the access reviews of both instances.
    pub(crate) fn hold_reviews(&self, is_held: bool) {
        for instance in [0, 1] {
            self.sim.instance(instance).hold_reviews(is_held);
        }
    }

    /// Silently drops all traffic between weir and an instance.
    pub(crate) fn cut(&self, instance: usize) {
        self.relays[instance].cut();
    }

    /// Closes weir's connections to an instance.
    pub(crate) fn close_connections(&self, instance: usize) {
        self.relays[instance].close_connections();
    }

    /// Sets how both instances treat SelfSubjectReviews.
    pub(crate) fn set_user_lookups(&self, lookups: UserLookups) {
        (0..2).for_each(|instance| self.sim.instance(instance).set_user_lookups(lookups));
    }

    /// Makes a firewall refuse weir's new connections to both instances, or lifts it.
    pub(crate) fn refuse_new_connections(&self, is_refusing: bool) {
        self.relays.iter().for_each(|relay| relay.refuse_new(is_refusing));
    }

    /// Undoes [`World::cut`].
    pub(crate) fn heal(&self, instance: usize) {
        self.relays[instance].heal();
    }

    pub(crate) fn collection(&self, name: &str) -> Collection {
        Collection::named(&self.sim, name)
    }

    /// A resource's mirror, which must be ready.
    pub(crate) fn mirror(&self, collection: &Collection) -> Arc<Mirror> {
        let state = self.mirrors.state(&collection.mirror_id()).expect("a mirror was asked for");
        match &*state.borrow() {
            MirrorState::Ready(mirror) => mirror.clone(),
            other => panic!("{} is {other:?}", collection.gvr()),
        }
    }

    /// The number of open interests in a resource's mirror.
    pub(crate) fn interests(&self, collection: &Collection) -> usize {
        self.mirror(collection).fanout().interests()
    }

    /// Upstream's latest revision.
    pub(crate) fn head(&self) -> ResourceVersion {
        self.sim.read(|cluster| cluster.log().head())
    }

    /// Waits until the mirror of a resource has the last event of its collection.
    pub(crate) async fn wait_for_sync(&self, collection: &Collection) {
        let last = collection.oracle(&self.sim).current().last();
        let mirror = self.mirror(collection);
        let reached = timeout(TIMEOUT, mirror.reached(last)).await;
        reached.unwrap_or_else(|_| {
            panic!("{} at {:?}, not at {last} in time", collection.gvr(), mirror.window())
        });
    }

    /// Reads a metric by name and labels; 0 if it is absent.
    pub(crate) fn metric(&self, name: &str) -> f64 {
        let text = self.metrics.encode();
        let line = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.map_or(0.0, |value| value.parse().unwrap())
    }

    /// Stops weir as on SIGTERM, and returns the names of tasks that did not end.
    pub(crate) async fn stop(&mut self) -> Vec<String> {
        self.is_stopped = true;
        self.lifecycle.stop(StopCause::Requested);
        let stopped = self.lifecycle.stopped(patience(TIMEOUT)).await;
        stopped.left.into_iter().map(std::borrow::Cow::into_owned).collect()
    }

    /// Retries a GET until a mirror serves it.
    pub(crate) async fn get_when_mirrored(&self, path: &str) -> BufferedResponse {
        self.get_when_mirrored_as(&self.client, path).await
    }

    /// Like [`Self::get_when_mirrored`], with another client.
    pub(crate) async fn get_when_mirrored_as(&self, client: &Client, path: &str) -> BufferedResponse {
        let polls = Polls::start();
        let mut answered_by = String::new();
        let retries = async {
            loop {
                polls.pause().await;
                let response = client.get(path).await;
                if response.is_mirrored() {
                    return response.assert_mirrored();
                }
                answered_by = format!("{} {}", response.code, response.answered_by());
            }
        };
        let response = timeout(TIMEOUT, retries).await;
        response.unwrap_or_else(|_| panic!("{path} is still answered with {answered_by}"))
    }

    /// Polls until the condition holds. Panics with `description` on timeout.
    pub(crate) async fn until(&self, description: &str, condition: impl FnMut() -> bool) {
        self.until_within(TIMEOUT, description, condition).await;
    }

    /// Like [`World::until`], with another timeout.
    pub(crate) async fn until_within(
        &self,
        timeout: Duration,
        description: &str,
        mut condition: impl FnMut() -> bool,
    ) {
        let deadline = Instant::now() + patience(timeout);
        let polls = Polls::start();
        while !condition() {
            assert!(Instant::now() < deadline, "timed out waiting until {description}");
            polls.pause().await;
        }
    }
}

impl Drop for World {
    fn drop(&mut self) {
        let is_stopped = self.lifecycle.is_stopping() && !self.is_stopped;
        self.lifecycle.stop(StopCause::Requested);
        self.tasks.stop(StopCause::Requested);
        self.client.disconnect();
        if let Some(fleet) = &self.fleet {
            fleet.check();
        }
        assert!(!is_stopped || std::thread::panicking(), "a task of weir's panicked or ended");
    }
}

fn prepare_process() {
    log_if_wanted();
    crate::network::prepare();
    weir_daemon::limits::raise_open_files().unwrap();
}

/// Prints weir's log if `WEIR_LOG` is set.
#[expect(clippy::disallowed_methods, reason = "a test switch, not a setting of weir")]
fn log_if_wanted() {
    if std::env::var("WEIR_LOG").is_ok() {
        // Fails for all but the first world of a process.
        let _ = weir_daemon::telemetry::start(weir_daemon::telemetry::LogFormat::Text, None);
    }
}

/// Spawns the authorizer's re-checks and the readers of its inputs.
fn spawn_authorization(
    authorizer: &Authorizer,
    rate: u32,
    upstream: &Upstream,
    mirrors: &Arc<Mirrors>,
    lifecycle: &Lifecycle,
) {
    let rechecks = Rechecks::new(authorizer.clone(), NonZeroU32::new(rate).unwrap()).run();
    // This name hashes to the first instance.
    let rbac = RbacReader::new(upstream.clone(), authorizer.clone(), "weir-5").run();
    let pods = PodReader::new(mirrors.clone(), authorizer).run();
    lifecycle.spawn_until_shutdown("rights", Box::pin(async { tokio::join!(rechecks, rbac, pods) }));
}
