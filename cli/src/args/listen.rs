//! Options of the commands that serve clients.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use weir_peer::members::NodeAddress;

use super::audit::AuditArguments;
use super::authorization::AuthorizationArguments;
use super::common::CommonArguments;
use super::limits::LimitArguments;
use super::tls::TlsArguments;
use super::{heading, parse};

/// Options of every command that serves clients.
#[derive(Debug, Args)]
pub(crate) struct ListenArguments {
    /// Address for clients; :PORT means all addresses. Addresses other than loopback need --tls-cert-file or
    /// --tls-self-signed. Port 0 picks a free port.
    #[arg(long, value_name = "ADDRESS:PORT", default_value = "127.0.0.1:6543")]
    #[arg(value_parser = parse::listen_address)]
    pub(crate) listen: SocketAddr,
    /// Additional loopback address for HTTP/2 without TLS, for benchmarks. It has its own connection limit.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::listen_address)]
    #[arg(help_heading = heading::LISTENER)]
    pub(crate) listen_h2c: Option<SocketAddr>,
    /// Write a kubeconfig at each start with which kubectl talks to weir as weir's own user; - is standard
    /// output. A client certificate is replaced by a random token, which needs a loopback --listen address.
    #[arg(long, value_name = "FILE")]
    pub(crate) write_kubeconfig: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) tls: TlsArguments,
    /// Time over which watches are ended on shutdown, while weir reports not ready. A second signal stops it
    /// at once.
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse::duration)]
    #[arg(help_heading = heading::LISTENER)]
    pub(crate) drain: Duration,
    /// Time before --drain in which weir already reports not ready, but serves as usual, so that load balancers
    /// stop sending connections before it refuses any.
    #[arg(long, value_name = "DURATION", default_value = "0s", value_parser = parse::duration)]
    #[arg(help_heading = heading::LISTENER)]
    pub(crate) shutdown_delay_duration: Duration,
    /// DNS name and admin port of the other processes that serve the same clients, such as a headless Service.
    /// weir loads their mirrors before it reports ready, for at most 2m. They may read /addresses.
    #[arg(long, value_name = "HOST:PORT", value_parser = parse::node_address, help_heading = heading::MIRRORS)]
    pub(crate) siblings: Option<NodeAddress>,
    /// Time to wait for a freshness proof before a consistent read is passed through; at most 3s, which is
    /// the default. A shorter time helps clients of a lagging mirror, and costs the apiserver more under load.
    #[arg(long, value_name = "DURATION", value_parser = parse::proof_limit)]
    #[arg(help_heading = heading::MIRRORS)]
    pub(crate) proof_limit: Option<Duration>,
    #[command(flatten)]
    pub(crate) limits: LimitArguments,
    #[command(flatten)]
    pub(crate) authorization: AuthorizationArguments,
    #[command(flatten)]
    pub(crate) audit: AuditArguments,
    #[command(flatten)]
    pub(crate) common: CommonArguments,
    /// Log one line for each finished request, whatever the --log-level.
    #[arg(long, help_heading = heading::LOGGING)]
    pub(crate) access_log: bool,
}
