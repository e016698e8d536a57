//! The client for kube-apiserver. It has three kinds of connections, which never mix:
//!
//! * weir's own, with weir's credentials ([`Connection`]). The only clients' requests on them are those with the
//!   token of [`Upstream::export_listener_kubeconfig`].
//! * Those for forwarded requests, which carry only the client's credentials and no client certificate
//!   ([`Upstream::forward`], [`Upstream::upgrade`], [`Upstream::review`]).
//! * Those for users that weir has authenticated, which use the front-proxy certificate and always name the
//!   user ([`Upstream::forward_as`]).
//!
//! kube builds the authentication headers; no request goes through it.
//!
//! # Using this crate
//!
//! Load an [`Upstream`] from [`UpstreamOptions`], whose [`Origin`] says where the credentials are.
//!
//! ```no_run,standalone_crate
//! # use weir_upstream::{LoadError, Origin, Upstream, UpstreamOptions};
//! async fn load(lifecycle: &weir_daemon::Lifecycle) -> Result<Upstream, LoadError> {
//!     Upstream::load(UpstreamOptions { origin: Origin::InCluster, urls: Vec::new() }, lifecycle).await
//! }
//! ```
//!
//! Modules named `internal` serve weir's own crates. They are not offered, and may change in any release.

mod access;
mod compat;
mod connection;
mod credentials;
mod egress;
mod endpoint;
mod error;
mod export;
mod forward;
mod front_proxy;
mod gateway;
mod identity;
mod instance;
mod kubeconfig;
mod loopback_token;
mod metrics;
mod name_check;
mod pool;
mod replay_body;
mod request;
mod resolve;
mod server_headers;
mod silence;
mod sync;
mod transport;
mod upstream;
mod url;
mod watch_body;

pub use connection::{Connection, Protocol, Role};
pub use error::{BoxError, ConnectError, FailureKind, ForwardError, LoadError, SendError};
pub use export::ExportError;
pub use forward::{ForwardedBody, ReviewResponse};
pub use front_proxy::{FrontProxyFiles, InvalidRemoteUser, RemoteUser, RequestHeaders};
pub use identity::ClientIdentity;
pub use instance::{Instance, ShardSupport};
pub use kubeconfig::Origin;
pub use metrics::Purpose;
pub use request::RequestBody;

pub use upstream::{Affinity, InstanceEvent, Upstream, UpstreamOptions};
pub use weir_daemon::TaskExecutor;

pub use crate::compat::root::*;

/// Items for weir's own crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::{ServerAccess, ServerRoute};
    pub use crate::credentials::in_use::{ca_pem, configured_client_chain, front_proxy_chain};
    pub use crate::egress::no_proxy::is_in_network;
    pub use crate::endpoint::readiness::Readiness;
    pub use crate::error::Retired;
    pub use crate::forward::as_weir::upgrade_as_weir;
    pub use crate::forward::review::REVIEW_TIMEOUT;
    pub use crate::forward::shard_check::{MustBeFiltered, SelectorIgnored};
    pub use crate::gateway::is_gateway_refusal;
    pub use crate::identity::is_respelled_jwt;
    pub use crate::kubeconfig::decode_text;
    pub use crate::name_check::serves_name;
    pub use crate::server_headers::{ServerClock, ServerHeaders};
    pub use crate::silence::Silence;
    pub use crate::upstream::discovery::{connect_by_service_name, load_and_discover};
    pub use crate::upstream::preference::{
        Departure, etcd_lost_for, follow_readiness, is_avoided, readiness_of, until_departure,
    };
    pub use crate::upstream::probe::{is_reachable, last_response, responds_after};
    pub use crate::watch_body::WatchBody;

    /// The lifecycle on which this upstream spawns its tasks.
    pub fn lifecycle(upstream: &crate::Upstream) -> &weir_daemon::Lifecycle {
        upstream.lifecycle()
    }

    /// Lets each instance carry at least so many streams. Call it once, before the first stream.
    pub fn grow_stream_pools(upstream: &crate::Upstream, streams: usize) {
        upstream.grow_stream_pools(streams);
    }

    /// Gives as many passed reads a large flow-control window as suits the memory limit. Call it once.
    pub fn allow_large_windows(upstream: &crate::Upstream, memory_limit: Option<u64>) {
        upstream.allow_large_windows(memory_limit);
    }

    /// Whether a request is a watch, or relays a stream such as a log.
    pub fn is_long_running(method: &http::Method, uri: &http::Uri) -> bool {
        use crate::pool::TrafficClass;
        let class = uri.path_and_query().map(|path| TrafficClass::classify(method, path));
        matches!(class, Some(TrafficClass::Streams | TrafficClass::Relayed))
    }

    /// Whether weir reaches every instance on a loopback address, without a proxy. It may look up their names.
    pub async fn is_loopback(upstream: &crate::Upstream) -> bool {
        for instance in upstream.instances().iter() {
            if !instance.endpoint.target.is_loopback().await {
                return false;
            }
        }
        true
    }

    /// The headers that this upstream adds to every response.
    pub fn server_headers(upstream: &crate::Upstream) -> &ServerHeaders {
        upstream.server_headers()
    }
}

#[cfg(test)]
mod testing;
