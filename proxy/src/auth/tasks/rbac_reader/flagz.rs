//! Learns upstream's authorizer chain from `/flagz`, on each new connection and when an instance returns.
//!
//! With `auto`, weir evaluates only what every instance shows. Authorizers that the operator has named count unless an instance
//! shows other ones or a file, since they are named for apiservers that show nothing.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use tokio::sync::broadcast::Receiver;
use tokio::sync::broadcast::error::RecvError;
use tokio::time::{sleep, timeout};
use weir_daemon::Retried;
use weir_daemon::backoff::Backoff;
use weir_upstream::{Connection, Instance, InstanceEvent, Protocol, Readiness, Role};

use super::{RbacReader, ReadError, UNAVAILABLE_BACKOFF, fetch};
use crate::auth::chain::{Chain, Reason, UpstreamAuthorizers};

const MEDIA_TYPE: &str = "application/json;as=Flagz;g=config.k8s.io;v=v1beta1";
const TIMEOUT: Duration = Duration::from_secs(10);

impl RbacReader {
    /// Keeps the chain current while `connection` lasts.
    pub(super) async fn follow_chain(&self, connection: &Connection) -> Result<Infallible, ReadError> {
        let configured = self.local().configured();
        if configured != UpstreamAuthorizers::None && connection.protocol() == Protocol::Http1 {
            self.local().set_chain(Chain::none(Reason::Http1));
            return std::future::pending().await;
        }
        match configured {
            UpstreamAuthorizers::None => std::future::pending().await,
            UpstreamAuthorizers::Auto => self.follow_shown(connection).await,
            UpstreamAuthorizers::Rbac | UpstreamAuthorizers::NodeRbac => {
                self.follow_named(Chain::configured(configured), connection).await
            }
        }
    }

    async fn follow_named(&self, named: Chain, connection: &Connection) -> Result<Infallible, ReadError> {
        let apply = || {
            let limit =
                |chain: Chain, shown| chain.limit_to(shown, self.authorizer.trusts_authorization_config);
            let chain = self.chains.lock().values().copied().fold(named, limit);
            self.local().set_chain(chain);
        };
        // The RBAC objects may arrive before the response.
        self.local().set_chain(Chain::none(Reason::Unread));
        let mut events = self.upstream.instance_events();
        let mut backoff = Backoff::costly();
        loop {
            let own = self.read_and_keep(connection).await;
            // Another instance may hang, and every read costs a review meanwhile.
            apply();
            let mut chains = self.read_others(connection).await;
            apply();
            chains.push(own);
            let has = |reason| chains.iter().any(|chain| chain.reason == reason);
            let delay = if has(Reason::Unread) {
                backoff.next_delay()
            } else if has(Reason::Forbidden) {
                UNAVAILABLE_BACKOFF
            } else {
                backoff.reset();
                Duration::MAX
            };
            // Either outcome is a reason to read again.
            let _ = timeout(delay, until_instance_returns(&mut events)).await;
        }
    }

    async fn follow_shown(&self, connection: &Connection) -> Result<Infallible, ReadError> {
        let mut backoff = Backoff::costly();
        let mut events = None;
        loop {
            let mut chain = self.read_and_keep(connection).await;
            if !chain.is_none() {
                // Subscribed first, so that no instance returns unnoticed after it has been read.
                events.get_or_insert_with(|| self.upstream.instance_events());
                chain = self.read_others(connection).await.into_iter().fold(chain, Chain::agree);
            }
            self.local().set_chain(chain);
            let Some(events) = events.as_mut().filter(|_| !chain.is_none()) else {
                let is_transient = chain.reason == Reason::Unread || self.has_been_on();
                if is_transient {
                    let error = std::io::Error::other(format!("no usable authorizers: {:?}", chain.reason));
                    Retried::Authorization.failed_with_delay("/flagz", &error, backoff.max_delay());
                } else {
                    Retried::Authorization.succeeded("/flagz");
                }
                sleep(if is_transient { backoff.next_delay() } else { UNAVAILABLE_BACKOFF }).await;
                continue;
            };
            Retried::Authorization.succeeded("/flagz");
            backoff.reset();
            until_instance_returns(events).await;
            self.local().set_chain(Chain::none(Reason::Unread));
        }
    }

    /// The chains of all instances but the one behind `connection`.
    async fn read_others(&self, connection: &Connection) -> Vec<Chain> {
        let instances = self.upstream.instances();
        let others = instances.iter().filter(|instance| !Arc::ptr_eq(instance, connection.instance()));
        self.chains.lock().retain(|name, _| instances.iter().any(|instance| instance.name() == name));
        let reads: Vec<_> = others.map(|instance| self.chain_of(instance)).collect();
        join_all(reads).await
    }

    /// An instance's chain. One that is down keeps its last, since the monitor reports when it returns.
    async fn chain_of(&self, instance: &Arc<Instance>) -> Chain {
        let is_down = || instance.readiness() == Readiness::NotReady && instance.is_suspect();
        if !is_down()
            && let Ok(connection) = Box::pin(instance.connect(Role::Review)).await
        {
            return self.read_and_keep(&connection).await;
        }
        let last = self.chains.lock().get(instance.name()).copied();
        last.filter(|_| is_down()).unwrap_or(Chain::none(Reason::Unread))
    }

    async fn read_and_keep(&self, connection: &Connection) -> Chain {
        let chain = read(connection).await;
        let name = connection.instance().name();
        let mut chains = self.chains.lock();
        // A 403 must not make weir forget a webhook that it has seen.
        let is_hidden = chain.reason == Reason::Forbidden && chains.contains_key(name);
        if chain.reason != Reason::Unread && !is_hidden {
            chains.insert(name.to_owned(), chain);
        }
        chain
    }
}

/// An instance that is away decides nothing, but it may return with other flags.
pub(super) async fn until_instance_returns(events: &mut Receiver<InstanceEvent>) {
    loop {
        match events.recv().await {
            Ok(InstanceEvent::Unavailable) => {}
            Ok(InstanceEvent::Ready(_)) | Err(RecvError::Lagged(_)) => return,
            Err(RecvError::Closed) => return std::future::pending().await,
        }
    }
}

async fn read(connection: &Connection) -> Chain {
    let reason = match timeout(TIMEOUT, Box::pin(fetch(connection, "/flagz", MEDIA_TYPE))).await {
        Ok(Ok(body)) => return Chain::of_flagz(&body),
        Ok(Err(ReadError::Status(StatusCode::FORBIDDEN))) => Reason::Forbidden,
        Ok(Err(ReadError::Status(StatusCode::NOT_FOUND | StatusCode::NOT_ACCEPTABLE))) => Reason::Unsupported,
        // A gateway may route only the API's paths.
        Ok(Err(ReadError::Gateway(_))) => Reason::Unsupported,
        Ok(Err(_)) | Err(_) => Reason::Unread,
    };
    Chain::none(reason)
}
