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
//!     Upstream::load(UpstreamOptions::new(Origin::InCluster, Vec::new()), lifecycle).await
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
mod health;
mod identity;
mod instance;
mod kubeconfig;
mod loopback_token;
mod metrics;
mod name_check;
mod object_counts;
mod plain_http;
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
pub use export::{ExportError, is_exported_kubeconfig};
pub use forward::{ForwardedBody, ReviewResponse};
pub use front_proxy::{FrontProxyFiles, InvalidRemoteUser, RemoteUser, RequestHeaders};
pub use identity::ClientIdentity;
pub use instance::{Instance, ShardSupport};
pub use kubeconfig::Origin;
pub use metrics::Purpose;
pub use object_counts::{ObjectCounter, ObjectsRead};
pub use request::RequestBody;

pub use access::{ServerAccess, ServerRoute};
pub use egress::no_proxy::is_in_network;
pub use error::Retired;
pub use forward::review::REVIEW_TIMEOUT;
pub use forward::shard_check::{MustBeFiltered, SelectorIgnored};
pub use health::ClientKind;
pub use health::readiness::Readiness;
pub use identity::is_respelled_jwt;
pub use pool::class::is_long_running;
pub use server_headers::{ServerClock, ServerHeaders};
pub use silence::{PauseSchedule, Silence};
pub use upstream::preference::Departure;
pub use upstream::{Affinity, InstanceEvent, PassthroughError, Upstream, UpstreamOptions};
pub use watch_body::WatchBody;
pub use weir_daemon::TaskExecutor;

#[cfg(test)]
#[path = "../../daemon/src/text/testing.rs"]
mod saved_text;
#[cfg(test)]
mod testing;
