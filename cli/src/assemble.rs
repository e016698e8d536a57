//! Builds the running components of a process from its command-line options.

mod routing;

use std::net::SocketAddr;
use std::sync::Arc;

use tracing::{info, warn};
use weir_core::WindowBounds;
use weir_core::policy::MirrorPolicy;
use weir_daemon::clients::{ClientPort, ClientTls};
use weir_daemon::memory_pressure::MemoryPressure;
use weir_peer::{Caller, PeerTls};
use weir_proxy::{
    AccessLog, Audit, AuditPolicy, Authorizer, AuthorizerOptions, Backing, Console, Drain,
    LocalReplicaOptions, LogFile, MirrorMetrics, MirrorOptions, Mirrors, Observer, Passthrough, PodReader,
    Proxy, ProxyOptions, ProxyParts, RbacReader, RecheckLimits, Rechecks, ReplicaMetrics, Server,
    ServerOptions, Sink, Webhook,
};
use weir_shard_node::TickNamespace;
use weir_upstream::{Origin, Upstream, UpstreamOptions};

pub(crate) use self::routing::start_routing;
use crate::args::common::PeerArguments;
use crate::args::listen::ListenArguments;
use crate::args::tls::TlsArguments;
use crate::client_kubeconfig;
use crate::error::CliError;
use crate::monitor::MirrorOwner;
use crate::names::{Mirrored, PrefixNames, Preloaded, Resolver};
use crate::output::is_stdout_reserved;
use crate::process::{ClientDrain, Process, memory};

/// Assembles the server, waits until its first mirrors are ready and starts serving. Returns the listen address.
pub(crate) async fn serve_clients(
    process: &Process,
    listen: &ListenArguments,
    upstream: Upstream,
    backing: Backing,
    replicas: Option<LocalReplicaOptions>,
) -> Result<SocketAddr, CliError> {
    let lifecycle = &process.lifecycle;
    // The other half is for the watches that no mirror would serve, such as those of Secrets.
    upstream.grow_stream_pools(listen.limits.fallback_watches.saturating_mul(2));
    let memory_limit = memory::effective_limit(listen.common.memory_limit);
    upstream.allow_large_windows(memory_limit);
    upstream.follow_readiness();
    let audit_sinks = open_audit_sinks(process, listen).await?;
    let port = bind(process, listen, &upstream).await?;
    let h2c = listen.listen_h2c.map(bind_h2c).transpose()?;
    let address = port.local_address();
    let mut resolver = Resolver::new(&upstream);
    let mirrored = resolver.mirrored(&listen.common.mirror).await?;
    let preloaded = resolver.preloaded(&listen.common.preload).await?;
    let policy = preloaded.policy_with(&mirrored);
    let mirrors = new_mirrors(process, listen, &upstream, policy.clone(), backing, replicas);
    let limiter = listen.limits.client_limiter(memory_limit);
    process.metrics.with_registry(|registry| {
        limiter.register(registry);
        upstream.register(registry);
    });
    let memory_pressure = MemoryPressure::default();
    memory::enforce_limit(
        process,
        mirrors.clone(),
        mirrors.started(),
        listen.common.memory_limit,
        &memory_pressure,
    );
    Box::pin(load_first_mirrors(process, listen, &mirrors, &mirrored, &preloaded)).await?;
    preloaded.names.warn_of_unconfirmed();
    // After the mirrors, which have waited for the apiserver.
    let named = resolver.audited(&listen.audit.named()).await?;
    let audited = AuditPolicy { named, default: listen.audit.default_for(address) };
    listen.audit.warn_of_unaudited(&policy);
    let drain = client_drain(process, listen);
    let audit = new_audit(process, audited.clone(), audit_sinks);
    // After the last usage error, so that no connection warning precedes its message.
    crate::version_check::spawn(&upstream, lifecycle);
    let authorizer = start_authorizer(process, listen, &upstream, &mirrors, audited);
    let parts = ProxyParts {
        observer: observer(process, listen, &authorizer),
        passthrough: Passthrough::new(upstream.clone(), lifecycle.clone(), drain.clone()),
        resource_names: Some(Arc::new(PrefixNames::new(upstream.clone(), lifecycle.clone()))),
        clients: limiter,
        mirrors,
        authorizer,
        memory_pressure,
        audit,
    };
    let proxy = Arc::new(Proxy::new(parts, proxy_options(listen)));
    let server = Server::new(proxy, lifecycle.clone(), server_options(listen));
    process.metrics.with_registry(|registry| server.register(registry));
    if process.monitor.is_some() {
        let checks = server.follow_serving(upstream.clone(), port.tls().cloned(), process.readiness.clone());
        lifecycle.spawn_until_shutdown("serving checks", checks);
    }
    for port in h2c.into_iter().chain([port]) {
        lifecycle.spawn_critical("listener", server.clone().run(port));
    }
    process.readiness.started();
    Ok(address)
}

/// Has the process drain its clients at shutdown.
fn client_drain<'a>(process: &'a Process, listen: &ListenArguments) -> &'a Drain {
    let delay = listen.shutdown_delay_duration;
    &process.clients.get_or_init(|| ClientDrain { drain: Drain::new(), delay, duration: listen.drain }).drain
}

fn new_audit(process: &Process, policy: AuditPolicy, sinks: Vec<Sink>) -> Audit {
    let audit = Audit::new(policy, sinks);
    process.metrics.with_registry(|registry| audit.register(registry));
    audit
}

fn server_options(listen: &ListenArguments) -> ServerOptions {
    ServerOptions {
        limits: listen.limits.connection_limits(listen.tls.connection_limits()),
        goaway_chance: listen.limits.goaway_chance,
        ..ServerOptions::default()
    }
}

fn proxy_options(listen: &ListenArguments) -> ProxyOptions {
    ProxyOptions {
        fallback_watches: listen.limits.fallback_watches,
        direct_reads: listen.limits.direct_reads,
        is_universal_name: PrefixNames::is_universal,
        ..ProxyOptions::default()
    }
}

/// Loads the mirrors of `--mirror`, `--preload` and `--siblings`.
async fn load_first_mirrors(
    process: &Process,
    listen: &ListenArguments,
    mirrors: &Arc<Mirrors>,
    mirrored: &Mirrored,
    preloaded: &Preloaded,
) -> Result<(), CliError> {
    let named = async { mirrors.start_configured().await.map_err(|error| mirrored.explain(error)) };
    let preloads = async { mirrors.load_preloads().await.map_err(|error| preloaded.explain(error)) };
    let of_siblings = async {
        if let Some(name) = &listen.siblings {
            if let Some(monitor) = &process.monitor {
                monitor.attach_siblings(name.clone());
            }
            crate::siblings::load_mirrors(name, mirrors, &process.readiness).await;
        }
        Ok(())
    };
    let load =
        Box::pin(async { tokio::try_join!(Box::pin(named), Box::pin(preloads), Box::pin(of_siblings)) });
    let reported = mirrors.clone();
    process.load_mirrors(&preloaded.policy_with(mirrored), move || reported.status(), load).await.map(drop)
}

/// Creates the registry of mirrors, registers its metrics, and spawns the task that chooses local replicas.
fn new_mirrors(
    process: &Process,
    listen: &ListenArguments,
    upstream: &Upstream,
    policy: MirrorPolicy,
    backing: Backing,
    replicas: Option<LocalReplicaOptions>,
) -> Arc<Mirrors> {
    let options = MirrorOptions {
        policy,
        idle_timeout: listen.common.idle,
        proof_timeout: listen.proof_limit,
        max_event_delay: listen.limits.max_event_delay,
        memory_limit: memory::effective_limit(listen.common.memory_limit),
        local_replicas: replicas,
        ..MirrorOptions::default()
    };
    let mirrors =
        Arc::new(Mirrors::new(upstream.clone(), process.lifecycle.clone(), backing.clone(), options));
    if let Backing::Nodes(_) = backing {
        let metrics = Box::new(ReplicaMetrics(mirrors.clone()));
        process.metrics.with_registry(|registry| registry.register_collector(metrics));
        process.lifecycle.spawn_until_shutdown("local replicas", mirrors.clone().run_local_replicas());
    }
    if let Some(monitor) = &process.monitor {
        monitor.attach_mirrors(MirrorOwner::Proxy(mirrors.clone(), backing), upstream.clone());
    }
    process.metrics.with_registry(|registry| {
        registry.register_collector(Box::new(MirrorMetrics(mirrors.clone())));
        mirrors.register(registry);
    });
    mirrors
}

/// The backing for in-process shards.
pub(crate) fn local_backing(shards: u16, tick: Option<TickNamespace>) -> Backing {
    Backing::Local { shards: usize::from(shards), bounds: WindowBounds::per_shard(shards.into()), tick }
}

/// The peer TLS configuration, reloaded when its files change; `None` if not configured. The certificate
/// must be for `role`.
pub(crate) fn peer_tls(
    process: &Process,
    arguments: PeerArguments,
    role: Caller,
) -> Result<Option<PeerTls>, CliError> {
    let Some(files) = arguments.files() else { return Ok(None) };
    let tls = PeerTls::from_files(files);
    let tls = tls.map_err(|error| CliError::usage("--peer-ca, --peer-cert, --peer-key", error))?;
    if tls.role() != role {
        return Err(CliError::Usage(format!(
            "--peer-cert: the certificate is for {}, not for {role}",
            tls.role()
        )));
    }
    tls.spawn_reloader(&process.lifecycle, &process.reloads);
    process.certificates.add_peers(&tls);
    Ok(Some(tls))
}

/// Binds the client listener and writes the `--write-kubeconfig` file.
async fn bind(
    process: &Process,
    listen: &ListenArguments,
    upstream: &Upstream,
) -> Result<ClientPort, CliError> {
    let tls = client_tls(process, &listen.tls, upstream)?;
    let port = ClientPort::bind(listen.listen, tls.clone());
    let port = port.map_err(|error| CliError::usage("--listen", error))?;
    client_kubeconfig::write(listen, upstream, port.local_address(), &tls).await?;
    Ok(port)
}

fn bind_h2c(address: SocketAddr) -> Result<ClientPort, CliError> {
    let port = ClientPort::bind_plain(address).map_err(|error| CliError::usage("--listen-h2c", error))?;
    warn!(address = %port.local_address(), "listening without TLS");
    Ok(port)
}

/// Builds the listener's TLS configuration and enables the front proxy. Both reload their files when they change.
fn client_tls(
    process: &Process,
    arguments: &TlsArguments,
    upstream: &Upstream,
) -> Result<ClientTls, CliError> {
    let Process { lifecycle, reloads, .. } = process;
    let tls = arguments.load(arguments.client_ca_file.clone());
    let tls = tls.map_err(|error| {
        CliError::usage("--tls-cert-file, --tls-private-key-file, --client-ca-file", error)
    })?;
    if let Some(files) = arguments.front_proxy() {
        let enabled = upstream.enable_front_proxy(files, lifecycle, reloads);
        enabled
            .map_err(|error| CliError::usage("--proxy-client-cert-file, --proxy-client-key-file", error))?;
    } else {
        info!("client certificate authentication is disabled: no front-proxy certificate is configured");
    }
    tls.spawn_reloader(lifecycle, reloads);
    process.certificates.add_listener(&tls);
    process.certificates.add_upstream(upstream);
    Ok(tls)
}

/// Builds the observer of requests, with the sinks that the options ask for.
fn observer(process: &Process, listen: &ListenArguments, authorizer: &Authorizer) -> Observer {
    let mut sinks: Vec<_> = process.monitor.iter().flat_map(|monitor| monitor.request_sinks()).collect();
    if listen.access_log {
        sinks.push(Arc::new(AccessLog));
    }
    let observer = Observer::new(sinks);
    observer.add_resources(weir_core::built_in::all().map(|row| row.resource));
    if let Some(monitor) = &process.monitor {
        monitor.attach_handler(observer.clone(), authorizer.clone());
        process.metrics.with_registry(|registry| monitor.register(registry));
    }
    process.metrics.with_registry(|registry| observer.register(registry));
    observer
}

/// Opens the audit log, loads the webhook's kubeconfig and spawns their writer tasks. Without either, the sink is
/// standard output.
async fn open_audit_sinks(process: &Process, listen: &ListenArguments) -> Result<Vec<Sink>, CliError> {
    let arguments = &listen.audit;
    let lifecycle = &process.lifecycle;
    let mut sinks = Vec::new();
    if let Some(options) = arguments.file_options() {
        client_kubeconfig::protect(listen, [&options.path])?;
        let file = LogFile::open(options).map_err(|error| CliError::usage("--audit-log-path", error))?;
        let (sink, source) = Sink::new("file");
        sinks.push(sink);
        lifecycle.spawn("audit file", file.run(source, lifecycle.token().clone()));
    }
    if let Some(path) = &arguments.audit_webhook_config_file {
        let origin = Origin::Kubeconfig { path: Some(path.clone()), context: None };
        let server = Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await;
        let server = server.map_err(|error| CliError::usage("--audit-webhook-config-file", error))?;
        client_kubeconfig::protect(listen, server.source_files())?;
        process.certificates.add_audit_webhook(&server);
        let (sink, source) = Sink::new("webhook");
        sinks.push(sink);
        lifecycle.spawn("audit webhook", Webhook::new(server).run(source, lifecycle.token().clone()));
    }
    if sinks.is_empty() && arguments.is_on() {
        let console = if is_stdout_reserved() { Console::Stderr } else { Console::Stdout };
        let (sink, source) = console.sink();
        sinks.push(sink);
        lifecycle.spawn("audit output", console.run(source, lifecycle.token().clone()));
    }
    Ok(sinks)
}

/// Builds the authorizer and spawns the task that reads its inputs and reauthorizes open watches.
fn start_authorizer(
    process: &Process,
    listen: &ListenArguments,
    upstream: &Upstream,
    mirrors: &Arc<Mirrors>,
    audited: AuditPolicy,
) -> Authorizer {
    let arguments = &listen.authorization;
    let options = AuthorizerOptions {
        upstream_authorizers: arguments.upstream_authorizers,
        trusts_authorization_config: arguments.trust_authorization_config,
        rechecks: RecheckLimits {
            interval: arguments.recheck_interval,
            max_outage: arguments.recheck_limit,
            ..RecheckLimits::default()
        },
        audit_policy: audited,
        ..AuthorizerOptions::default()
    };
    let authorizer = Authorizer::new(upstream.clone(), options);
    process.metrics.with_registry(|registry| authorizer.register(registry));
    let rechecks = Rechecks::new(authorizer.clone(), arguments.recheck_rate).run();
    // Pods differ by name. Outside a pod, the variable is often unset.
    #[expect(clippy::disallowed_methods, reason = "the process is configured here")]
    let name = format!("{}/{}", std::env::var("HOSTNAME").unwrap_or_default(), std::process::id());
    let rbac = RbacReader::new(upstream.clone(), authorizer.clone(), &name).run();
    process
        .lifecycle
        .spawn_until_shutdown("reauthorization", Box::pin(async { tokio::join!(rechecks, rbac) }));
    let pods = PodReader::new(mirrors.clone(), &authorizer).run();
    process.lifecycle.spawn_until_shutdown("pods for authorization", Box::pin(pods));
    authorizer
}
