//! Options for routing pods to weir.

use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use weir_routing::install::{self, DEFAULT_CLUSTER_DOMAIN, ServiceName};

use super::{heading, parse};

/// Options of the webhook and of the fallback.
#[derive(Debug, Args)]
pub(crate) struct RoutingArguments {
    /// Serve the mutating webhook that routes labelled pods to weir on this address, with --tls-cert-file.
    #[arg(long, value_name = "ADDRESS:PORT", value_parser = parse::listen_address)]
    #[arg(requires_all = ["route_service", "route_ca_file", "tls_cert_file"], help_heading = heading::ROUTING)]
    pub(crate) route_listen: Option<SocketAddr>,
    /// Service of the pods that require weir. Those that prefer it use the Service NAME-preferred, for which weir
    /// keeps an EndpointSlice with the apiserver as the fallback.
    #[arg(long, value_name = "NAMESPACE/NAME", help_heading = heading::ROUTING)]
    pub(crate) route_service: Option<ServiceName>,
    /// PEM file with the CAs of --tls-cert-file, which routed pods trust beside the cluster's. It is reloaded when
    /// it changes.
    #[arg(long, value_name = "FILE", requires = "route_service", help_heading = heading::ROUTING)]
    pub(crate) route_ca_file: Option<PathBuf>,
    /// DNS domain of the cluster. --tls-cert-file needs the name kubernetes.default.svc with and without it.
    #[arg(long, value_name = "DOMAIN", default_value = DEFAULT_CLUSTER_DOMAIN)]
    #[arg(value_parser = install::cluster_domain, help_heading = heading::ROUTING)]
    pub(crate) route_cluster_domain: String,
}
