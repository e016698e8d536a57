//! Forwards clients' requests. A request is retried only if that is certain to be safe; [`retry`] has the rules.
//! Every other failure is reported to the caller.
//!
//! There is no response timeout here. Upstream times out its own requests, while logs, execs and watches may
//! be silent indefinitely. Dead peers are detected at the connection level.

mod as_user;
mod as_weir;
mod retry;
pub(crate) mod review;
pub(crate) mod shard_check;
mod sharded;

use std::{
    pin::Pin,
    sync::Arc,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use http::{HeaderMap, Method, Request, Response, StatusCode, header};
use http_body::{Body, Frame, SizeHint};
use hyper::body::Incoming;
use tracing::debug;

use self::retry::{RetryPolicy, RetryingRequest};
pub use self::review::ReviewResponse;
use crate::{
    credentials::ReloadCause,
    endpoint::Endpoint,
    error::{ConnectError, ForwardError},
    front_proxy::{FrontProxy, RequestHeaders},
    health::{ClientKind, Event},
    identity::ClientIdentity,
    instance::Instance,
    metrics::Purpose,
    pool::{Checkout, CredentialCache, CredentialState, Pool, PoolKey, PooledConnection, TrafficClass},
    request::{RequestBody, path_of},
    upstream::{Affinity, Upstream},
};

/// A response body. It holds its concurrency permit until it has been read or dropped.
#[derive(Debug)]
pub struct ForwardedBody {
    incoming: Incoming,
    connection: Option<PooledConnection>,
}

/// The connection pool that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PoolKind {
    /// For requests that authenticate themselves with a token.
    Client,
    /// For requests sent as the front proxy.
    FrontProxy,
    /// For weir's own requests, and those with the loopback token.
    Own,
}

impl Upstream {
    /// Forwards a request on connections that carry none of weir's credentials, unless it has the loopback
    /// token. Its URI is a path and query. `Host` is set here; all other headers are up to the caller.
    ///
    /// A [`ClientIdentity`] in the request's extensions identifies the client, which may use at most a quarter of
    /// an instance's concurrency limit for each class of traffic.
    pub async fn forward(
        &self,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let pool = self.choose_pool(request.headers_mut()).await?;
        self.forward_over(pool, request, affinity).await
    }

    async fn forward_over(
        &self,
        pool: PoolKind,
        request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        let is_idempotent = is_read && request.body().is_end_stream();
        let policy = if is_idempotent { RetryPolicy::Once } else { RetryPolicy::Never };
        let class = TrafficClass::classify(request.method(), &path_of(&request));
        let counted = self.requests().start(request.extensions().get().copied().unwrap_or(Purpose::Passed));
        let request = RetryingRequest::new(self, request, pool, class, policy);
        counted.finish(request.send(&self.instances_by_preference(affinity)).await)
    }

    /// Forwards an upgrade request on a dedicated HTTP/1.1 connection, without retries. On a 101, take the
    /// upgraded connection with [`hyper::upgrade::on`] and keep the body alive, because it holds the
    /// concurrency permit.
    pub async fn upgrade(
        &self,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let pool = self.choose_pool(request.headers_mut()).await?;
        self.upgrade_over(pool, request, affinity).await
    }

    async fn upgrade_over(
        &self,
        pool: PoolKind,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let counted = self.requests().start(Purpose::Passed);
        let (instance, mut connection) = match self.dedicated(pool, &mut request, affinity).await {
            Ok(found) => found,
            Err(error) => return counted.finish(Err(error)),
        };
        pool.assert_user(request.headers(), self.credentials().front_proxy().map(FrontProxy::headers));
        if let Some(read) = request.extensions_mut().remove() {
            let mut headers = request.headers().clone();
            headers.remove(header::UPGRADE);
            headers.remove(header::CONNECTION);
            let check = Box::pin(self.require_filter(&instance, &mut connection, &read, &headers));
            if let Some(error) = check.await? {
                return Ok(ForwardedBody::wrap(counted.finish(Ok::<_, ForwardError>(error))?, connection));
            }
        }
        let response = counted.finish(connection.send_once(&instance.endpoint, request).await)?;
        Ok(ForwardedBody::wrap(response, connection))
    }

    /// Opens an HTTP/1.1 connection for this request alone, to the first instance that accepts one.
    async fn dedicated(
        &self,
        pool: PoolKind,
        request: &mut Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<(Arc<Instance>, PooledConnection), ForwardError> {
        let state =
            pool.credential_state(self.credential_cache(), ClientIdentity::token_key(request.headers()));
        let key = PoolKey { state, class: TrafficClass::Tunnels, client: request.extensions_mut().remove() };
        let mut last_error = ConnectError::NoInstance;
        for instance in self.instances_by_preference(affinity) {
            let result = pool.check_out(&instance, key, Checkout::Dedicated).await;
            match result {
                Ok(connection) => return Ok((instance, connection)),
                Err(error) => last_error = error,
            }
        }
        Err(ForwardError::Unreachable(last_error))
    }
}

impl PooledConnection {
    /// Sends a request on this connection, without retries.
    async fn send_once(
        &mut self,
        endpoint: &Endpoint,
        mut request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, ForwardError> {
        self.transport.set_uri(endpoint, &path_of(&request), &mut request)?;
        let authorization = request.headers().get(header::AUTHORIZATION).cloned();
        let generation = endpoint.credentials.generation();
        let response = self.transport.send(request).await;
        let response = response
            .map_err(|failure| failure.into_error().map_or(ForwardError::Timeout, ForwardError::Broken))?;
        if self.rejects_weir(endpoint, response.status(), authorization.as_ref()).await {
            // Awaited, so that the client's next attempt has the new credentials.
            endpoint.credentials.reload(ReloadCause::Unauthorized, generation).await;
            return Err(ForwardError::Unreachable(ConnectError::unauthorized()));
        }
        Ok(response)
    }
}

impl PoolKind {
    fn of(self, instance: &Instance) -> &Pool {
        match self {
            Self::Client => &instance.client_pool,
            Self::FrontProxy => &instance.front_proxy_pool,
            Self::Own => &instance.own_pool,
        }
    }

    /// The clients whose requests the pool carries.
    fn clients(self) -> Option<ClientKind> {
        match self {
            Self::Client => Some(ClientKind::Tokens),
            Self::FrontProxy => Some(ClientKind::Certificates),
            Self::Own => None,
        }
    }

    async fn check_out(
        self,
        instance: &Instance,
        key: PoolKey,
        checkout: Checkout,
    ) -> Result<PooledConnection, ConnectError> {
        self.of(instance).check_out(&instance.endpoint, key, checkout).await.inspect_err(|error| {
            // A request that has asked for a young connection still has an aged one to use.
            let has_failed = error.is_outage() && !matches!(checkout, Checkout::ReuseYoung);
            if let Some(kind) = self.clients().filter(|_| has_failed) {
                instance.endpoint.record(Event::NoConnection(kind));
            }
            let error = error as &dyn std::error::Error;
            debug!(instance = instance.name(), error, "instance cannot be reached");
        })
    }

    /// weir itself and the users that it has authenticated count as accepted.
    fn credential_state(self, cache: &CredentialCache, token: Option<u64>) -> CredentialState {
        match self {
            Self::Client => cache.state(token),
            Self::FrontProxy | Self::Own => CredentialState::Accepted,
        }
    }

    /// Checks a request immediately before it is sent.
    ///
    /// # Panics
    ///
    /// If the request would be authenticated as the front proxy itself. A panic stops the process.
    fn assert_user(self, headers: &HeaderMap, names: Option<&RequestHeaders>) {
        if self == Self::FrontProxy {
            let has_user = names.is_some_and(|names| names.has_user(headers));
            assert!(has_user, "a request without a user must not be sent as the front proxy");
        }
    }
}

impl ForwardedBody {
    fn wrap(response: Response<Incoming>, connection: PooledConnection) -> Response<Self> {
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        response.map(|incoming| {
            let mut body = Self { incoming, connection: Some(connection) };
            if body.incoming.is_end_stream() && !is_tunnel {
                body.finish();
            }
            body
        })
    }

    fn finish(&mut self) {
        if let Some(connection) = self.connection.take() {
            connection.check_in();
        }
    }
}

impl Body for ForwardedBody {
    type Data = Bytes;
    type Error = hyper::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, hyper::Error>>> {
        let frame = ready!(Pin::new(&mut self.incoming).poll_frame(context));
        match &frame {
            Some(Ok(_)) if !self.incoming.is_end_stream() => {}
            Some(Ok(_)) | None => self.finish(),
            Some(Err(_)) => self.connection = None,
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.incoming.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.incoming.size_hint()
    }
}

#[cfg(test)]
mod tests;
