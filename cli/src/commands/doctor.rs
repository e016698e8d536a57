//! `weir doctor`: checks an installed chart, or whether weir would work with the given flags. It binds no port and changes nothing.

mod apiserver;
mod certificates;
mod chart;
mod front_proxy;
mod local_authorization;
mod nodes;
mod permissions;
mod report;
mod resources;
mod routing;
mod running;
mod webhooks;

use std::net::SocketAddr;

use clap::{Arg, Args, ValueEnum};
use rustls_pki_types::ServerName;
use weir_daemon::Lifecycle;
use weir_daemon::reload::ReloadMetrics;
use weir_proxy::UpstreamAuthorizers;
use weir_upstream::Upstream;

use self::certificates::Files;
use self::chart::Chart;
use self::local_authorization::LocalFlags;
use self::permissions::Needs;
use self::report::{Check, Outcome, Report};
use self::routing::Routing;
use self::running::Running;
use super::serve::ServeArguments;
use crate::args::common::{PeerArguments, UpstreamArguments};
use crate::args::listen::ListenArguments;
use crate::args::tls::TlsArguments;
use crate::cluster::Cluster;
use crate::error::CliError;
use crate::output::{self, OutputFormat};

const EXAMPLES: &str = "\
Examples:
  # Check an installed chart, with an administrator's kubeconfig.
  weir doctor

  # Show only what is wrong with it.
  weir doctor --only-problems

  # Check a command line of weir serve. The doctor accepts all of its flags.
  weir doctor --kubeconfig weir-identity.kubeconfig --mirror pods,deployments

  # In a pod, check the service account and the serving certificate.
  weir doctor --in-cluster --tls-cert-file tls.crt --tls-private-key-file tls.key \\
    --server-name weir.weir.svc -o json";

/// The flags of `weir serve` that no check depends on. They are accepted, but left out of the help.
const UNCHECKED: [&str; 27] = [
    "access_log",
    "audit_log_maxbackup",
    "audit_log_maxsize",
    "client_limits",
    "core_dumps",
    "direct_reads",
    "drain",
    "fallback_watches",
    "goaway_chance",
    "idle",
    "listen_h2c",
    "log_format",
    "log_json",
    "log_level",
    "max_connections",
    "max_event_delay",
    "memory_limit",
    "proof_limit",
    "recheck_interval",
    "recheck_limit",
    "recheck_rate",
    "requestheader_extra_headers_prefix",
    "requestheader_uid_headers",
    "shards",
    "shutdown_delay_duration",
    "until_stdin_ends",
    "write_kubeconfig",
];

/// Arguments of `weir doctor`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_args = adapt_help)]
pub(crate) struct DoctorArguments {
    #[command(flatten)]
    serve: ServeArguments,
    /// Command whose permissions are checked: serve, proxy or shard.
    #[arg(long, value_name = "COMMAND", default_value = "serve", hide_possible_values = true)]
    role: ProcessRole,
    /// Names and IP addresses by which clients reach weir. --tls-cert-file must be valid for each.
    #[arg(long, value_name = "NAME,…", value_delimiter = ',', requires = "tls_cert_file")]
    #[arg(value_parser = server_name)]
    server_name: Vec<ServerName<'static>>,
    /// Show only the warnings and the failures.
    #[arg(long)]
    only_problems: bool,
    /// Output format: text or json.
    #[arg(long, short, value_name = "FORMAT", default_value = "text", hide_possible_values = true)]
    output: OutputFormat,
    #[command(flatten)]
    peers: PeerArguments,
}

/// The command that would run with the checked identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ProcessRole {
    Serve,
    Proxy,
    Shard,
}

/// Runs the checks and prints them.
pub(crate) async fn doctor(arguments: DoctorArguments) -> Result<(), CliError> {
    let DoctorArguments { only_problems, output: format, .. } = arguments;
    let mut report = Box::pin(check(arguments)).await;
    if only_problems {
        report.keep_problems();
    }
    print(&report, format)
}

/// The checks that need the apiserver are left out if it cannot be used.
async fn check(arguments: DoctorArguments) -> Report {
    let DoctorArguments { serve, role, server_name, peers, .. } = arguments;
    let ServeArguments { upstream, feeds, listen, .. } = serve;
    let lifecycle = Lifecycle::new();
    let serves_clients = role != ProcessRole::Shard;
    let mut report = Report::default();

    let discovers_apiservers = upstream.discover_apiservers;
    let is_in_cluster = upstream.in_cluster;
    let (upstream, credentials) = Box::pin(load_upstream(upstream, listen.common.admin, &lifecycle)).await;
    let mut configuration = vec![credentials];
    configuration.extend(upstream.as_ref().and_then(|own| enable_front_proxy(own, &listen.tls, &lifecycle)));
    configuration.extend(serves_clients.then(|| certificates::check_listener(&listen)));
    let lacks_peer_certificates = role != ProcessRole::Serve && peers.lacks_certificates();
    let peers = peers.files();
    configuration.extend(peers.clone().map(|files| certificates::check_peer_role(files, role)));
    report.add("configuration", configuration);

    let own = upstream.as_ref().and_then(Upstream::client_certificate);
    let upstream_ca = upstream.as_ref().map_or_default(Upstream::ca_pem);
    let mut certificate_checks =
        Files { own, upstream_ca, tls: &listen.tls, peers, server_names: &server_name }.check();
    let (mut local_checks, mut routing_checks, mut node_checks) = (Vec::new(), Vec::new(), Vec::new());
    let mut chart = Chart::default();
    let session = match &upstream {
        Some(upstream) => Box::pin(apiserver::check(upstream, &mut report)).await,
        None => None,
    };
    let cluster = upstream.as_ref().zip(session.as_ref());
    let cluster = cluster.map(|(upstream, session)| Cluster { upstream, session, is_in_cluster });
    let running = Box::pin(Running::check(cluster.as_ref(), listen.common.admin, is_in_cluster)).await;
    // The doctor checks a running process without that process's flags, so missing flags are no fault then.
    let is_running = running.is_found() && (is_in_cluster || listen.common.admin.is_some());
    certificate_checks
        .extend((lacks_peer_certificates && !is_running).then(certificates::missing_peer_files));
    if let Some(cluster @ &Cluster { upstream, session, .. }) = cluster.as_ref() {
        let scope = Box::pin(resources::check(upstream, &listen, serves_clients, &mut report)).await;
        let is_weir = is_in_cluster || role != ProcessRole::Serve || !scope.has_built_in;
        let local = local_flags(&listen, (is_running || !is_weir).then_some(&running));
        let authorizers = local.authorizers;
        let has_client_ca = listen.tls.client_ca_file.is_some();
        let needs = Needs { scope, role, authorizers, has_client_ca, discovers_apiservers, tick: feeds.tick };
        if listen.common.admin.is_none() && (is_in_cluster || !is_weir) {
            chart = Chart::check(cluster).await;
            node_checks = Box::pin(nodes::check(cluster)).await;
        }
        let permissions = Box::pin(needs.check(session)).await;
        add_own_permissions(&mut report, permissions, chart.is_installed && !is_weir);
        if serves_clients {
            certificate_checks.extend(Box::pin(front_proxy::check(upstream, session, &listen.tls)).await);
            local_checks.push(Box::pin(local_authorization::check(upstream, local)).await);
            local_checks.extend(Box::pin(webhooks::check(cluster)).await);
            routing_checks = Box::pin(Routing { cluster, is_weir }.check()).await;
        }
    }
    report.add("certificates", certificate_checks);
    report.add("local-authorization", local_checks);
    report.add("routing", routing_checks);
    report.add("running", running.checks);
    report.add("chart", chart.checks);
    report.add("nodes", node_checks);
    report
}

/// The doctor's own flags for local authorization, or in place of their defaults those of the weir that it checks.
fn local_flags(listen: &ListenArguments, checked: Option<&Running>) -> LocalFlags {
    let own = LocalFlags {
        authorizers: listen.authorization.upstream_authorizers,
        trusts_config: listen.authorization.trust_authorization_config,
    };
    checked
        .filter(|_| own.authorizers == UpstreamAuthorizers::Auto)
        .and_then(Running::local_flags)
        .unwrap_or(own)
}

/// A running weir can be checked without a cluster, as that of `weir dev` must be.
async fn load_upstream(
    arguments: UpstreamArguments,
    admin: Option<SocketAddr>,
    lifecycle: &Lifecycle,
) -> (Option<Upstream>, Check) {
    if arguments.has_no_cluster() && running::responds(admin).await {
        let check = Check::new("the cluster can be checked");
        let check = check.warn("only the running weir is checked", "there is no kubeconfig");
        return (None, check.with_remedy("to check its cluster too, add --kubeconfig"));
    }
    let loaded = Box::pin(arguments.load(lifecycle)).await;
    let check = Check::of_loading("weir's own credentials", &loaded);
    (loaded.ok(), check)
}

/// An administrator's permissions say nothing about those of a chart, so they are left out unless one is missing.
fn add_own_permissions(report: &mut Report, checks: Vec<Check>, is_about_chart: bool) {
    if !is_about_chart || checks.iter().any(|check| check.result != Outcome::Success) {
        report.add("permissions", checks);
    }
}

/// Prints the report, and fails if one of its checks did.
fn print(report: &Report, format: OutputFormat) -> Result<(), CliError> {
    output::print(&match format {
        OutputFormat::Text => report.to_string(),
        OutputFormat::Json => output::json(report),
    })?;
    if report.is_success() { Ok(()) } else { Err(CliError::Reported) }
}

/// Comes before any request to upstream. `None` without the front-proxy flags.
fn enable_front_proxy(upstream: &Upstream, tls: &TlsArguments, lifecycle: &Lifecycle) -> Option<Check> {
    let enabled = upstream.enable_front_proxy(tls.front_proxy()?, lifecycle, &ReloadMetrics::default());
    let flags = "--proxy-client-cert-file, --proxy-client-key-file";
    let enabled = enabled.map_err(|error| CliError::usage(flags, error));
    Some(Check::of_loading("the front-proxy certificate and key", &enabled))
}

fn adapt_help(flag: Arg) -> Arg {
    if flag.get_id() == "admin" {
        return flag.help("Admin address of a running weir to check, in place of the chart's pods");
    }
    if UNCHECKED.contains(&flag.get_id().as_str()) { flag.hide(true) } else { flag }
}

fn server_name(text: &str) -> Result<ServerName<'static>, &'static str> {
    ServerName::try_from(text.to_owned()).map_err(|_| "expected a DNS name or an IP address, without a port")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_lacks_exactly_the_unchecked_flags() {
        let command = DoctorArguments::augment_args(clap::Command::new("doctor"));
        let hidden = command.get_arguments().filter(|flag| flag.is_hide_set());
        let mut hidden: Vec<_> = hidden.map(|flag| flag.get_id().as_str()).collect();
        hidden.sort_unstable();
        assert_eq!(hidden, UNCHECKED);
    }
}
