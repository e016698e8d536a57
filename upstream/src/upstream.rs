//! The upstream as a whole: its instances and their configuration. Clones are cheap and share all
//! connections.

mod availability;
mod discovery;
mod passthrough;
pub(crate) mod preference;
pub(crate) mod probe;

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::Uri;
use prometheus_client::registry::Registry;
use rustls_pki_types::CertificateDer;
use tokio::sync::{Semaphore, broadcast};
use tracing::{info, warn};
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::tls::TlsError;
use weir_daemon::tls::TlsSettings;
use weir_daemon::{Lifecycle, Retried};

pub use self::availability::InstanceEvent;
pub use self::passthrough::PassthroughError;
use crate::credentials::CredentialStore;
use crate::egress::EgressRules;
use crate::endpoint::Endpoint;
use crate::error::{ForwardError, LoadError};
use crate::front_proxy::{FrontProxy, FrontProxyFiles};
use crate::identity::ClientIdentity;
use crate::instance::Instance;
use crate::kubeconfig::{Origin, Settings};
use crate::loopback_token::LoopbackToken;
use crate::metrics::{Purpose, RequestCounts};
use crate::object_counts::ObjectsRead;
use crate::plain_http;
use crate::pool::{CredentialCache, CredentialState, MAX_STREAMED, Pool};
use crate::replay_body::ReplayBudget;
use crate::resolve::Target;
use crate::server_headers::ServerHeaders;
use crate::transport::LARGE_WINDOW_BYTES;

/// The interval at which the server's name is resolved again.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(30);

/// The large windows of passed reads take a sixteenth of the memory limit, and at most 32 × 4 MiB = 128 MiB.
const MEMORY_PER_LARGE_WINDOW: u64 = 16 * LARGE_WINDOW_BYTES as u64;
const MAX_LARGE_WINDOWS: u64 = 32;

/// Instance events that a subscriber may fall behind by; it then gets a `Lagged` error.
const MAX_QUEUED_EVENTS: usize = 8;

/// The location of upstream and weir's credentials for it.
#[derive(Clone, Debug)]
pub struct UpstreamOptions {
    /// The source of the server address, CA and credentials.
    pub origin: Origin,
    /// The URLs of the instances. If empty, each address of the origin's server is an instance.
    pub urls: Vec<Uri>,
    /// The TLS settings of all connections to the instances, and to a proxy before them.
    pub tls: TlsSettings,
}

impl UpstreamOptions {
    /// Creates options with the default TLS settings.
    pub fn new(origin: Origin, urls: Vec<Uri>) -> Self {
        Self { origin, urls, tls: TlsSettings::default() }
    }
}

/// Requests with the same affinity go to the same instance while it is reachable, as they would on a direct
/// connection. So a client's reads do not jump between watch caches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Affinity(pub u64);

/// The kube-apiservers behind weir.
#[derive(Clone)]
pub struct Upstream(Arc<Shared>);

struct Shared {
    instances: ArcSwap<Vec<Arc<Instance>>>,
    credentials: Arc<CredentialStore>,
    namespace: Option<String>,
    source_files: Vec<PathBuf>,
    credential_cache: CredentialCache,
    loopback_token: OnceLock<LoopbackToken>,
    instance_events: OnceLock<broadcast::Sender<InstanceEvent>>,
    replay_budget: ReplayBudget,
    /// The size of each pool for streams, if it is above the default.
    max_streams: OnceLock<usize>,
    /// One permit for each passed read that may have a large window.
    large_windows: Arc<Semaphore>,
    requests: Arc<RequestCounts>,
    server_headers: Arc<ServerHeaders>,
    lifecycle: Lifecycle,
}

impl Upstream {
    /// Loads the configuration and runs the credential plugin, if any, without connecting. Must be called
    /// inside a Tokio runtime; later tasks are spawned through `lifecycle`.
    pub async fn load(options: UpstreamOptions, lifecycle: &Lifecycle) -> Result<Self, LoadError> {
        let (upstream, server) = Self::load_unresolved(options, lifecycle).await?;
        if let Some(server) = server {
            upstream.follow_addresses(server).await;
        }
        Ok(upstream)
    }

    /// Without explicit URLs, also returns the origin's server, which is the only instance so far.
    async fn load_unresolved(
        options: UpstreamOptions,
        lifecycle: &Lifecycle,
    ) -> Result<(Self, Option<Target>), LoadError> {
        let UpstreamOptions { origin, urls, tls } = options;
        let (mut origin, mut settings) = origin.read_and_pin().await?;
        settings.warn_of_risks();
        let (server, named) = targets_of(&settings, &urls)?;
        let namespace = settings.namespace.take();
        let source_files = std::mem::take(&mut settings.files);
        if server.is_some() && settings.lacks_scheme {
            warn!(
                "the kubeconfig's server has no scheme, so like kubectl weir uses plain HTTP and no credentials; \
                 for TLS, start it with https://"
            );
            origin = Origin::Nothing;
            settings = Settings::default();
        }
        let origin = plain_http::reload_origin(origin, &settings, server.iter().chain(&named))?;
        let credentials = Arc::new(Box::pin(CredentialStore::new(origin, settings, tls, lifecycle)).await?);
        let upstream = Self(Arc::new(Shared {
            instances: ArcSwap::default(),
            credentials,
            namespace,
            source_files,
            credential_cache: CredentialCache::default(),
            loopback_token: OnceLock::new(),
            instance_events: OnceLock::new(),
            replay_budget: ReplayBudget::default(),
            max_streams: OnceLock::new(),
            large_windows: Arc::new(Semaphore::new(0)),
            requests: Arc::default(),
            server_headers: Arc::default(),
            lifecycle: lifecycle.clone(),
        }));
        upstream.0.replace(server.clone().map_or(named, |server| vec![server]));
        upstream.close_pools_on_shutdown();
        Ok((upstream, server))
    }

    /// Makes each address of the server an instance, unless a proxy resolves its name.
    async fn follow_addresses(&self, server: Target) {
        if server.proxy.is_some() {
            return;
        }
        if let Some(targets) = resolve_instances(&server).await {
            self.0.replace(targets);
        }
        self.spawn_resolver(server);
    }

    /// The instances known now, in a stable order. Never empty.
    pub fn instances(&self) -> Arc<Vec<Arc<Instance>>> {
        self.0.instances.load_full()
    }

    /// The index of the instance at which a long-lived reader starts. A hash of `key` spreads readers over the instances.
    pub fn first_instance(&self, key: &str) -> usize {
        let hash = weir_core::fnv1a64(key.as_bytes());
        // The remainder is less than the length, so it fits.
        usize::try_from(hash % self.instances().len().max(1) as u64).unwrap_or(0)
    }

    /// Whether weir reaches every instance on a loopback address, without a proxy. It may look up their
    /// names.
    pub async fn is_loopback(&self) -> bool {
        for instance in self.instances().iter() {
            if !instance.endpoint.target.is_loopback().await {
                return false;
            }
        }
        true
    }

    /// Fails if requests to an instance would leave this machine over plain HTTP. Loading has checked that only if weir
    /// has a token of its own, so call this before clients' requests are forwarded.
    pub fn require_protection(&self) -> Result<(), LoadError> {
        self.instances()
            .iter()
            .try_for_each(|instance| plain_http::require_protection(&instance.endpoint.target))
    }

    /// Lets each instance carry at least so many streams. Call it once, before the first stream.
    pub fn grow_stream_pools(&self, streams: usize) {
        if streams > MAX_STREAMED && self.0.max_streams.set(streams).is_ok() {
            let renew = |instance: &Arc<Instance>| self.0.new_instance(instance.endpoint.target.clone());
            self.0.instances.rcu(|instances| instances.iter().map(renew).collect::<Vec<_>>());
        }
    }

    /// Gives as many passed reads a large flow-control window as suits the memory limit. Call it once.
    pub fn allow_large_windows(&self, memory_limit: Option<u64>) {
        let windows = (memory_limit.unwrap_or(u64::MAX) / MEMORY_PER_LARGE_WINDOW).min(MAX_LARGE_WINDOWS);
        self.0.large_windows.add_permits(windows as usize);
    }

    /// Registers the counter of requests and the instances' states.
    pub fn register(&self, registry: &mut Registry) {
        registry.register_collector(Box::new(preference::ReadinessMetric(self.clone())));
        registry.register_collector(Box::new(Arc::clone(&self.0.requests)));
    }

    /// The number of requests so far, for every purpose.
    pub fn requests_sent(&self) -> Vec<(Purpose, u64)> {
        self.0.requests.by_purpose()
    }

    /// The objects that weir has read for itself so far.
    pub fn objects_read(&self) -> Vec<ObjectsRead> {
        self.0.requests.objects.totals()
    }

    /// Whether an error shows that upstream is unreachable, as opposed to the failure of a single request,
    /// which a client can provoke.
    pub fn is_outage(&self, error: &ForwardError) -> bool {
        match error {
            ForwardError::Unreachable(error) => error.is_outage() || self.is_suspect(),
            ForwardError::Broken(_) | ForwardError::Timeout => self.is_suspect(),
            ForwardError::Malformed(_) | ForwardError::Response(_) => false,
        }
    }

    /// Subscribes to restarts of instances. The first call starts a monitor that runs until the process stops. A
    /// single instance has no events.
    pub fn instance_events(&self) -> broadcast::Receiver<InstanceEvent> {
        let start = || {
            let events = broadcast::Sender::new(MAX_QUEUED_EVENTS);
            let monitor = Box::pin(availability::monitor(self.clone(), events.clone()));
            self.0.lifecycle.spawn_until_shutdown("upstream availability", monitor);
            events
        };
        self.0.instance_events.get_or_init(start).subscribe()
    }

    /// The lifecycle on which this upstream spawns its tasks.
    pub fn lifecycle(&self) -> &Lifecycle {
        &self.0.lifecycle
    }

    /// Whether every instance has recently failed to connect, or responds to nothing.
    pub fn is_suspect(&self) -> bool {
        self.instances().iter().all(|instance| instance.is_suspect())
    }

    /// Whether every instance was stopping, down or starting at the last probe of its `/readyz`.
    pub fn is_restarting(&self) -> bool {
        self.instances().iter().all(|instance| instance.health().is_restarting)
    }

    /// Whether the cache shows that upstream has accepted this `Authorization` header, or the header has the
    /// loopback token. This is not authorization.
    pub fn has_accepted(&self, headers: &http::HeaderMap) -> bool {
        self.has_loopback_token(headers)
            || self.credential_cache().state(ClientIdentity::token_key(headers)) == CredentialState::Accepted
    }

    /// Whether weir itself presents a client certificate to upstream.
    pub(crate) fn has_client_certificate(&self) -> bool {
        self.0.credentials.has_client_certificate()
    }

    /// The client certificate that weir presents to upstream, without its intermediates.
    pub fn client_certificate(&self) -> Option<CertificateDer<'static>> {
        self.0.credentials.client_certificate()
    }

    /// The namespace of the kubeconfig's context, if it names one.
    pub fn namespace(&self) -> Option<&str> {
        self.0.namespace.as_deref()
    }

    /// The absolute paths of the kubeconfigs, including listed ones that do not exist, and of the files that the
    /// context referred to at startup.
    pub fn source_files(&self) -> &[PathBuf] {
        &self.0.source_files
    }

    /// Configures weir as a front proxy. Call it once, before any request is sent upstream.
    pub fn enable_front_proxy(
        &self,
        files: FrontProxyFiles,
        lifecycle: &Lifecycle,
        metrics: &ReloadMetrics,
    ) -> Result<(), TlsError> {
        self.credentials().set_front_proxy(FrontProxy::start(files, lifecycle, metrics)?);
        Ok(())
    }

    /// Whether requests can be forwarded as users that weir has authenticated.
    pub fn is_front_proxy(&self) -> bool {
        self.credentials().front_proxy().is_some()
    }

    /// The token that stands for weir's own identity. The first call creates it; until then no token does.
    pub(crate) fn issue_loopback_token(&self) -> &LoopbackToken {
        self.0.loopback_token.get_or_init(LoopbackToken::random)
    }

    pub(crate) fn has_loopback_token(&self, headers: &http::HeaderMap) -> bool {
        self.0.loopback_token.get().is_some_and(|token| token.authenticates(headers))
    }

    /// weir's own credentials.
    pub(crate) fn credentials(&self) -> &CredentialStore {
        &self.0.credentials
    }

    /// The cached state of clients' credentials.
    pub(crate) fn credential_cache(&self) -> &CredentialCache {
        &self.0.credential_cache
    }

    pub(crate) fn requests(&self) -> &RequestCounts {
        &self.0.requests
    }

    /// The headers that this upstream adds to every response.
    pub fn server_headers(&self) -> &ServerHeaders {
        &self.0.server_headers
    }

    pub(crate) fn replay_budget(&self) -> &ReplayBudget {
        &self.0.replay_budget
    }

    /// The instances in the order in which a request tries them: starting at its affinity, with those last
    /// that are suspect or not ready.
    pub(crate) fn instances_by_preference(&self, affinity: Affinity) -> Vec<Arc<Instance>> {
        let mut order = self.0.instances.load().as_ref().clone();
        if !order.is_empty() {
            let start = affinity.0 % order.len() as u64;
            order.rotate_left(usize::try_from(start).unwrap_or(0));
        }
        order.sort_by_cached_key(|instance| (instance.is_suspect(), self.avoids(instance)));
        order
    }

    /// Resolves the server's name periodically, until shutdown or until the last clone is dropped.
    fn spawn_resolver(&self, server: Target) {
        if server.host.parse::<std::net::IpAddr>().is_ok() {
            return;
        }
        let shared = Arc::downgrade(&self.0);
        self.0.lifecycle.spawn_until_shutdown("upstream addresses", async move {
            loop {
                tokio::time::sleep(RESOLVE_INTERVAL).await;
                let found = resolve_instances(&server).await;
                let Some(shared) = Weak::upgrade(&shared) else { return };
                if let Some(targets) = found {
                    shared.replace(targets);
                }
            }
        });
    }

    /// Closes the pools at shutdown, because the tasks of idle connections would delay it.
    fn close_pools_on_shutdown(&self) {
        let shared = Arc::downgrade(&self.0);
        let stop = self.0.lifecycle.token().clone();
        self.0.lifecycle.spawn("upstream pools", async move {
            stop.cancelled().await;
            let Some(shared) = Weak::upgrade(&shared) else { return };
            for instance in shared.instances.load().iter() {
                [&instance.client_pool, &instance.front_proxy_pool, &instance.own_pool]
                    .into_iter()
                    .for_each(Pool::close);
            }
        });
    }
}

impl fmt::Debug for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Upstream").field("instances", &self.0.instances.load()).finish_non_exhaustive()
    }
}

impl Shared {
    /// Replaces the instances. Unchanged ones keep their connections.
    fn replace(&self, targets: Vec<Target>) {
        let current = self.instances.load();
        if !current.is_empty() && current.iter().map(|instance| &instance.endpoint.target).eq(targets.iter())
        {
            return;
        }
        info!(instances = ?targets.iter().map(|target| target.name.as_str()).collect::<Vec<_>>(), "upstream");
        let reuse_or_create = |target: Target| {
            let existing = current.iter().find(|instance| instance.endpoint.target == target);
            existing.cloned().unwrap_or_else(|| self.new_instance(target))
        };
        self.instances.store(Arc::new(targets.into_iter().map(reuse_or_create).collect()));
    }

    fn new_instance(&self, target: Target) -> Arc<Instance> {
        let endpoint = Endpoint::new(
            target,
            Arc::clone(&self.credentials),
            Arc::clone(&self.requests),
            Arc::clone(&self.server_headers),
            self.lifecycle.clone(),
        );
        Arc::new(Instance::new(
            endpoint,
            self.max_streams.get().copied().unwrap_or(MAX_STREAMED),
            &self.large_windows,
        ))
    }
}

/// The origin's server if there are no `urls`, and the instances that they name.
fn targets_of(settings: &Settings, urls: &[Uri]) -> Result<(Option<Target>, Vec<Target>), LoadError> {
    let egress = EgressRules::new(settings.proxy_url.clone(), settings.tls_server_name.clone());
    let target = |url: &Uri| -> Result<Target, LoadError> {
        let direct = Target::new(url, settings.tls_server_name.as_deref())?;
        Ok(Target { proxy: egress.proxy_for(url)?, ..direct })
    };
    let server = urls.is_empty().then(|| target(&settings.server)).transpose()?;
    Ok((server, urls.iter().map(target).collect::<Result<_, _>>()?))
}

async fn resolve_instances(server: &Target) -> Option<Vec<Target>> {
    match server.resolve().await {
        Ok(addresses) => {
            Retried::Dns.succeeded(&server.host);
            Some(server.clone().split_by_address(&addresses))
        }
        Err(error) => {
            Retried::Dns.failed(&server.host, &error);
            warn!(host = server.host, %error, "cannot resolve upstream");
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn targets(url: &str, addresses: &[&str]) -> Vec<Target> {
        let addresses: Vec<_> = addresses.iter().map(|address| address.parse().unwrap()).collect();
        Target::new(&url.parse().unwrap(), None).unwrap().split_by_address(&addresses)
    }

    fn names(upstream: &Upstream) -> Vec<String> {
        upstream.instances().iter().map(|instance| instance.name().to_owned()).collect()
    }

    async fn named(urls: &[&str]) -> Upstream {
        let urls = urls.iter().map(|url| url.parse().unwrap()).collect();
        Upstream::load(UpstreamOptions::new(Origin::Nothing, urls), &Lifecycle::new()).await.unwrap()
    }

    #[tokio::test]
    async fn first_instances_are_spread_evenly() {
        let upstream = named(&["https://127.0.0.1:1", "https://127.0.0.1:2", "https://127.0.0.1:3"]).await;
        let mut readers = [0; 3];
        for number in 0..300 {
            readers[upstream.first_instance(&format!("/apis/example.com/v1/kind{number}s"))] += 1;
        }
        assert!(readers.iter().all(|count| (75..=125).contains(count)), "{readers:?}");
    }

    #[tokio::test]
    async fn named_instances_keep_their_order() {
        let upstream = named(&["https://b:6443", "https://a:6443"]).await;
        assert_eq!(names(&upstream), ["b:6443", "a:6443"]);
    }

    #[tokio::test]
    async fn an_upstream_is_on_loopback_only_if_all_its_instances_are() {
        // Neither loading nor the check opens a connection.
        let local = named(&["https://127.0.0.1:6443", "https://[::1]:6443"]).await;
        let mixed = named(&["https://127.0.0.1:6443", "https://192.0.2.1:6443"]).await;
        assert!(local.is_loopback().await);
        assert!(!mixed.is_loopback().await);
    }

    #[tokio::test]
    async fn an_unchanged_address_keeps_its_instance_after_resolving_again() {
        let upstream = named(&["https://x"]).await;
        upstream.0.replace(targets("https://api.example", &["10.0.0.1:443", "10.0.0.2:443"]));
        let before = upstream.instances();
        upstream.0.replace(targets("https://api.example", &["10.0.0.2:443", "10.0.0.3:443"]));
        let after = upstream.instances();
        assert_eq!(names(&upstream), ["10.0.0.2:443", "10.0.0.3:443"]);
        assert!(Arc::ptr_eq(&before[1], &after[0]));
        upstream.0.replace(targets("https://api.example", &["10.0.0.3:443", "10.0.0.2:443"]));
        assert!(Arc::ptr_eq(&after, &upstream.instances()), "nothing changed");
    }

    #[tokio::test]
    async fn a_configuration_without_a_server_is_rejected() {
        let options = UpstreamOptions::new(Origin::Nothing, Vec::new());
        let error = Upstream::load(options, &Lifecycle::new()).await.unwrap_err();
        assert!(matches!(error, LoadError::Url { .. }), "{error}");
    }
}
