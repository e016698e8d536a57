//! Learns upstream's authorizer chain from `/flagz`, on each new connection and when an instance returns.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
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
        if configured != UpstreamAuthorizers::Auto {
            self.local().set_chain(Chain::configured(configured));
            return std::future::pending().await;
        }
        let mut backoff = Backoff::costly();
        let mut events = None;
        loop {
            let mut chain = self.read_and_keep(connection).await;
            if !chain.is_none() {
                // Subscribed first, so that no instance returns unnoticed after it has been read.
                events.get_or_insert_with(|| self.upstream.instance_events());
                chain = self.agree_with_others(chain, connection).await;
            }
            self.local().set_chain(chain);
            let Some(events) = events.as_mut().filter(|_| !chain.is_none()) else {
                let is_transient = chain.reason == Reason::Unread || self.has_been_on();
                if is_transient {
                    let error = std::io::Error::other(format!("no usable authorizers: {:?}", chain.reason));
                    Retried::Authorization.failed_with_delay("/flagz", &error, backoff.max_delay());
                }
                sleep(if is_transient { backoff.next_delay() } else { UNAVAILABLE_BACKOFF }).await;
                continue;
            };
            backoff.reset();
            // An instance that is away decides nothing, but it may return with other flags.
            loop {
                match events.recv().await {
                    Ok(InstanceEvent::Unavailable) => {}
                    Ok(InstanceEvent::Ready(_)) | Err(RecvError::Lagged(_)) => break,
                    Err(RecvError::Closed) => return std::future::pending().await,
                }
            }
            self.local().set_chain(Chain::none(Reason::Unread));
        }
    }

    /// The chain that all instances agree on, given that of the instance behind `connection`.
    async fn agree_with_others(&self, own: Chain, connection: &Connection) -> Chain {
        let instances = self.upstream.instances();
        let others = instances.iter().filter(|instance| !Arc::ptr_eq(instance, connection.instance()));
        self.chains.lock().retain(|name, _| instances.iter().any(|instance| instance.name() == name));
        let reads: Vec<_> = others.map(|instance| self.chain_of(instance)).collect();
        join_all(reads).await.into_iter().fold(own, Chain::agree)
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
        if chain.reason != Reason::Unread {
            self.chains.lock().insert(connection.instance().name().to_owned(), chain);
        }
        chain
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
