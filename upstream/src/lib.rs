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

mod access;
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

/// Items for weir's own crates. They may change in any release.
#[doc(hidden)]
pub mod internal {
    pub use crate::access::{ServerAccess, ServerRoute};
    pub use crate::egress::no_proxy::is_in_network;
    pub use crate::endpoint::readiness::Readiness;
    pub use crate::error::Retired;
    pub use crate::forward::review::REVIEW_TIMEOUT;
    pub use crate::forward::shard_check::{MustBeFiltered, SelectorIgnored};
    pub use crate::gateway::is_gateway_refusal;
    pub use crate::identity::is_respelled_jwt;
    pub use crate::kubeconfig::decode_text;
    pub use crate::server_headers::{ServerClock, ServerHeaders};
    pub use crate::silence::Silence;
    pub use crate::upstream::preference::Departure;
    pub use crate::watch_body::WatchBody;

    /// Whether a request is a watch, or relays a stream such as a log.
    pub fn is_long_running(method: &http::Method, uri: &http::Uri) -> bool {
        use crate::pool::TrafficClass;
        let class = uri.path_and_query().map(|path| TrafficClass::classify(method, path));
        matches!(class, Some(TrafficClass::Streams | TrafficClass::Relayed))
    }
}

#[cfg(test)]
mod testing;
