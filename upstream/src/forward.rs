//! Forwards clients' requests. A request is retried only if that is certain to be safe; `passing.rs` has the
//! rules. Every other failure is reported to the caller.
//!
//! There is no response timeout here. Upstream times out its own requests, while logs, execs and watches may
//! be silent indefinitely. Dead peers are detected at the connection level.

pub(crate) mod retry;
pub(crate) mod review;

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    time::Duration,
};

use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, header, uri::PathAndQuery};
use http_body::{Body, Frame, SizeHint};
use http_body_util::{BodyExt, Full, Limited, combinators::UnsyncBoxBody};
use hyper::body::Incoming;
use tracing::debug;

use self::retry::{Passing, Repeat};
use crate::connection::Role;
use crate::error::{BoxError, ConnectError, ForwardError};
use crate::front_proxy::{FrontProxy, Whose};
use crate::instance::Instance;
use crate::pool::Ticket;
use crate::pool::class::Traffic;
use crate::transport::Lost;
use crate::upstream::Upstream;

/// The overall timeout of an access review, for which a client is waiting.
pub(crate) const REVIEW_LIMIT: Duration = Duration::from_secs(10);

/// The size limit of a review's response, which echoes the request and adds a reason.
pub(crate) const REVIEW_BYTES: usize = 1 << 20;

/// The timeout for the response headers of a review's first attempt. Reviews take milliseconds, and the retry
/// uses another connection.
pub(crate) const REVIEW_PATIENCE: Duration = Duration::from_secs(3);

const REVIEW_PATH: PathAndQuery =
    PathAndQuery::from_static("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");

const WHO_PATH: PathAndQuery = PathAndQuery::from_static("/apis/authentication.k8s.io/v1/selfsubjectreviews");

/// The body of a request to upstream.
pub type RequestBody = UnsyncBoxBody<Bytes, BoxError>;

/// Requests with the same affinity go to the same instance while it is reachable, as they would on a direct
/// connection. So a client's reads do not jump between watch caches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Affinity(pub u64);

/// Upstream's response to an access review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewResponse {
    /// 201 if the review was evaluated.
    pub status: StatusCode,
    /// The review with its status, or a Status.
    pub body: Bytes,
}

/// A response body. It holds its concurrency permit until it has been read or dropped.
#[derive(Debug)]
pub struct ForwardedBody {
    incoming: Incoming,
    ticket: Option<Ticket>,
}

// === impl Upstream ===

impl Upstream {
    /// Forwards a request on connections that carry none of weir's credentials. Its URI is a path and query.
    /// `Host` is set here; all other headers are up to the caller.
    ///
    /// A [`Client`](crate::Client) in the request's extensions identifies the client, which may use at most a
    /// quarter of an instance's concurrency limit for each class of traffic.
    pub async fn forward(
        &self,
        request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.forward_over(Whose::Callers, request, affinity).await
    }

    pub(crate) async fn forward_over(
        &self,
        whose: Whose,
        request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let is_read = request.method() == Method::GET || request.method() == Method::HEAD;
        let may_repeat = is_read && request.body().is_end_stream();
        let repeat = if may_repeat { Repeat::Once { patience: None } } else { Repeat::Never };
        let traffic = Traffic::of(request.method(), &path_of(&request));
        self.exchange_over(whose, (request, (repeat, traffic)), affinity).await
    }

    /// Forwards an upgrade request on a dedicated HTTP/1.1 connection, without retries. On a 101, take the
    /// upgraded connection with [`hyper::upgrade::on`] and keep the body alive, because it holds the
    /// concurrency permit.
    pub async fn upgrade(
        &self,
        request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.upgrade_over(Whose::Callers, request, affinity).await
    }

    pub(crate) async fn upgrade_over(
        &self,
        whose: Whose,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let path = path_of(&request);
        let party = whose.party(self.credentials(), request.headers());
        let client = request.extensions_mut().remove();
        let mut last = None;
        for instance in self.order(affinity) {
            let mut ticket = match whose.pool(&instance).single(&instance, (party, client)).await {
                Ok(ticket) => ticket,
                Err(error) => {
                    note(&instance, &error);
                    last = Some(error);
                    continue;
                }
            };
            ticket.wire().address(&instance, &path, &mut request)?;
            whose.check(request.headers(), self.access().front().map(FrontProxy::headers));
            return match ticket.wire().send(request).await {
                Ok(response) => Ok(ForwardedBody::wrap(response, ticket)),
                Err(Lost::Unsent(error) | Lost::Refused(error) | Lost::Sent(error)) => {
                    Err(ForwardError::Broken(error))
                }
                Err(Lost::Stuck | Lost::Silent) => Err(ForwardError::Timeout),
            };
        }
        Err(unreachable_error(last))
    }

    /// Sends `body`, a SelfSubjectAccessReview in JSON, as the bearer of `authorization`. The header is
    /// forwarded unchanged, so that it is authenticated as it would be on the original request.
    pub async fn review(
        &self,
        authorization: &HeaderValue,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        self.ask_as(authorization, (REVIEW_PATH, body), affinity).await
    }

    /// Identifies the bearer of `authorization`. The response is a SelfSubjectReview in JSON.
    pub async fn self_subject_review(
        &self,
        authorization: &HeaderValue,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        self.ask_as(authorization, (WHO_PATH, Bytes::from_static(b"{}")), affinity).await
    }

    async fn ask_as(
        &self,
        authorization: &HeaderValue,
        (path, body): (PathAndQuery, Bytes),
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        let json = HeaderValue::from_static("application/json");
        let mut request = Request::new(body);
        *request.method_mut() = Method::POST;
        *request.uri_mut() = path.into();
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, authorization.clone());
        headers.insert(header::CONTENT_TYPE, json.clone());
        headers.insert(header::ACCEPT, json);
        headers.insert(header::USER_AGENT, Role::Review.user_agent());
        // A review has no side effects, so it can be retried.
        let repeat = Repeat::Once { patience: Some(REVIEW_PATIENCE) };
        let asked = async {
            let how = (repeat, Traffic::Reviews);
            let answer = self.exchange_over(Whose::Callers, (request.map(full), how), affinity).await?;
            let status = answer.status();
            let body = Limited::new(answer.into_body(), REVIEW_BYTES);
            let body = body.collect().await.map_err(ForwardError::Answer)?.to_bytes();
            Ok(ReviewResponse { status, body })
        };
        tokio::time::timeout(REVIEW_LIMIT, asked).await.map_err(|_| ForwardError::Timeout)?
    }

    pub(crate) async fn exchange_over(
        &self,
        whose: Whose,
        (request, how): (Request<RequestBody>, (Repeat, Traffic)),
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let passing = Passing::new(request, how, self.credentials(), self.replay_budget());
        passing.over(whose).through(&self.order(affinity)).await
    }
}

pub(crate) fn note(instance: &Instance, error: &ConnectError) {
    debug!(instance = instance.name(), error = error as &dyn std::error::Error, "instance cannot be reached");
}

fn unreachable_error(last: Option<ConnectError>) -> ForwardError {
    ForwardError::Unreachable(last.unwrap_or(ConnectError::NoInstance))
}

pub(crate) fn path_of(request: &Request<RequestBody>) -> PathAndQuery {
    request.uri().path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"))
}

pub(crate) fn full(body: Bytes) -> RequestBody {
    Full::new(body).map_err(|never| match never {}).boxed_unsync()
}

// === impl ForwardedBody ===

impl ForwardedBody {
    pub(crate) fn wrap(response: Response<Incoming>, ticket: Ticket) -> Response<Self> {
        let is_tunnel = response.status() == StatusCode::SWITCHING_PROTOCOLS;
        response.map(|incoming| {
            let mut body = Self { incoming, ticket: Some(ticket) };
            if body.incoming.is_end_stream() && !is_tunnel {
                body.finish();
            }
            body
        })
    }

    fn finish(&mut self) {
        if let Some(ticket) = self.ticket.take() {
            ticket.give_back();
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
            Some(Err(_)) => self.ticket = None,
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
