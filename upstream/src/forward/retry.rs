//! Retries of one forwarded request. It is retried only if that is certain to be safe: it was never sent,
//! upstream has declared it unprocessed, or it is idempotent and its response has not started. A connection
//! that breaks after the request was sent does not prove that it was unprocessed.

use std::{pin::pin, sync::Arc, time::Duration};

use http::{HeaderMap, Method, Request, Response, StatusCode, uri::PathAndQuery};
use hyper::body::Incoming;

use crate::error::{ConnectError, FailureKind, ForwardError};
use crate::forward::{ForwardedBody, RequestBody, note};
use crate::front_proxy::{FrontProxy, Whose};
use crate::identity::ClientIdentity;
use crate::instance::Instance;
use crate::pool::class::Traffic;
use crate::pool::credential_state::Credentials;
use crate::pool::{Ticket, Way};
use crate::replay_body::{ReplayBudget, Rewind};
use crate::transport::{Course, Lost, Wire};

/// The most stale connections tried at one instance. Any pooled connection can be stale.
const STALE_TRIES: usize = 3;

/// The most refusals of one request, across all instances. Upstream refuses requests when it closes a
/// connection, and five in a row are not a coincidence.
const MAX_REFUSALS: usize = 5;

/// After this many refusals a request gets a dedicated connection. Invalid credentials cause upstream to
/// close the connections shared by unverified credentials, possibly faster than valid requests get through.
const SHARED_TRIES: usize = 2;

/// An idempotent request is retried if its connection has not started writing it within this time, or if it
/// has no response this long after the connection started closing.
const STALLED_AFTER: Duration = Duration::from_secs(5);

/// How often a request may be retried although upstream may have processed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Repeat {
    Never,
    Once {
        /// The timeout for the response headers of the first attempt.
        patience: Option<Duration>,
    },
}

/// A request in flight, with its retry state.
pub(crate) struct Passing<'a> {
    method: Method,
    headers: HeaderMap,
    path: PathAndQuery,
    rewind: Rewind,
    /// False for a body that is too large to copy. Such a request gets a connection of its own, where no GOAWAY that
    /// another request provokes can refuse it.
    is_replayable: bool,
    repeat: Repeat,
    traffic: Traffic,
    is_repeated: bool,
    refusals: usize,
    credentials: &'a Credentials,
    whose: Whose,
    client: Option<ClientIdentity>,
}

/// The reason why an attempt, or all attempts at one instance, failed.
enum Failed {
    /// The request was not processed, and another instance may be tried.
    Unreachable(ConnectError),
    /// The request may have been processed.
    Lost(ForwardError),
    /// The request must not be retried.
    Final(ForwardError),
}

// === impl Passing ===

impl<'a> Passing<'a> {
    pub(crate) fn new(
        request: Request<RequestBody>,
        (repeat, traffic): (Repeat, Traffic),
        credentials: &'a Credentials,
        budget: &ReplayBudget,
    ) -> Self {
        let path = crate::forward::path_of(&request);
        let (parts, body) = request.into_parts();
        let (method, headers, client) = (parts.method, parts.headers, parts.extensions.get().copied());
        let rewind = Rewind::new(body, budget);
        Self {
            method,
            headers,
            path,
            is_replayable: rewind.fits(),
            rewind,
            repeat,
            traffic,
            is_repeated: false,
            refusals: 0,
            credentials,
            whose: Whose::Callers,
            client,
        }
    }

    /// Selects the connection pool.
    pub(crate) fn over(self, whose: Whose) -> Self {
        Self { whose, ..self }
    }

    /// Tries the instances in order, in two rounds: a load balancer may cut one connection attempt and accept
    /// the next. The second round skips the instances that are at their limit, rejected the request or timed
    /// out.
    pub(crate) async fn through(
        mut self,
        order: &[Arc<Instance>],
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        let mut unreachable = None;
        let mut lost = None;
        let mut hopeless = Vec::new();
        for (turn, instance) in order.iter().chain(order).enumerate() {
            if hopeless.contains(&(turn % order.len())) {
                continue;
            }
            match self.at(instance).await {
                Ok(response) => return Ok(response),
                Err(Failed::Unreachable(error)) => {
                    if !error.is_outage() || error.kind() == FailureKind::Timeout {
                        hopeless.push(turn % order.len());
                    }
                    unreachable = Some(error);
                }
                Err(Failed::Final(error)) => return Err(error),
                Err(Failed::Lost(error)) => {
                    if self.repeat == Repeat::Never || self.is_repeated || !self.rewind.give_up() {
                        return Err(error);
                    }
                    self.is_repeated = true;
                    lost = Some(error);
                }
            }
        }
        let unreachable = || ForwardError::Unreachable(unreachable.unwrap_or(ConnectError::NoInstance));
        Err(lost.unwrap_or_else(unreachable))
    }

    /// Tries one instance, moving to another connection when one turns out to be stale or refuses the
    /// request.
    async fn at(&mut self, instance: &Arc<Instance>) -> Result<Response<ForwardedBody>, Failed> {
        let name = || instance.name().to_owned();
        let mut stale = 0;
        loop {
            let mut ticket = self.ticket(instance, stale).await.map_err(Failed::Unreachable)?;
            let request = self.attempt(instance, ticket.wire())?;
            let error = match self.answer(ticket.wire(), request).await {
                Ok(response) => {
                    instance.note_response(response.status());
                    return Ok(self.answered(response, ticket));
                }
                Err(Lost::Sent(error)) => return Err(Failed::Lost(ForwardError::Broken(error))),
                Err(Lost::Silent) => {
                    ticket.retire();
                    return Err(Failed::Lost(ForwardError::Timeout));
                }
                Err(Lost::Refused(error)) => {
                    ticket.retire();
                    self.refuse(instance, error)?;
                    continue;
                }
                Err(Lost::Unsent(source)) => ConnectError::Http { instance: name(), source },
                Err(Lost::Stuck) => ConnectError::Timeout { instance: name() },
            };
            ticket.retire();
            stale += 1;
            if !self.rewind.give_up() {
                return Err(Failed::Final(ForwardError::Unreachable(error)));
            }
            if stale == STALE_TRIES {
                return Err(Failed::Unreachable(error));
            }
        }
    }

    /// Counts a refusal, and fails if the request cannot be retried.
    fn refuse(&mut self, instance: &Instance, source: hyper::Error) -> Result<(), Failed> {
        self.refusals += 1;
        if !self.rewind.give_up() {
            return Err(Failed::Final(ForwardError::Broken(source)));
        }
        if self.refusals > MAX_REFUSALS {
            let error = ConnectError::Refused { instance: instance.name().to_owned(), source };
            return Err(Failed::Final(ForwardError::Unreachable(error)));
        }
        Ok(())
    }

    async fn ticket(&self, instance: &Arc<Instance>, stale: usize) -> Result<Ticket, ConnectError> {
        let (way, pool) = (
            Way {
                party: self.whose.party(self.credentials, &self.headers),
                traffic: self.traffic,
                client: self.client,
            },
            self.whose.pool(instance),
        );
        let ticket = if self.refusals >= SHARED_TRIES || !self.is_replayable {
            pool.alone(instance, way).await
        } else if stale + 1 < STALE_TRIES {
            pool.ticket(instance, way).await
        } else {
            pool.dial(instance, way).await
        };
        ticket.inspect_err(|error| note(instance, error))
    }

    fn attempt(&self, instance: &Instance, wire: &Wire) -> Result<Request<RequestBody>, Failed> {
        let body = self.rewind.start();
        let mut request = Request::new(body);
        *request.method_mut() = self.method.clone();
        *request.headers_mut() = self.headers.clone();
        wire.address(instance, &self.path, &mut request).map_err(|error| Failed::Final(error.into()))?;
        self.whose.check(request.headers(), instance.access.front().map(FrontProxy::headers));
        Ok(request)
    }

    /// Waits for the response headers, giving up once the connection can no longer deliver them.
    async fn answer(
        &self,
        wire: &mut Wire,
        request: Request<RequestBody>,
    ) -> Result<Response<Incoming>, Lost> {
        let (closing, ended) = (wire.until(Course::Closing), wire.until(Course::Ended));
        let mut answer = pin!(wire.send(request));
        tokio::select! {
            biased;
            answer = &mut answer => return answer,
            () = closing => {}
            () = self.impatient() => return Err(Lost::Silent),
            () = self.stalled() => return Err(Lost::Stuck),
        }
        if self.repeat != Repeat::Never && !self.is_repeated {
            let answer = tokio::time::timeout(STALLED_AFTER, answer).await;
            return answer.unwrap_or(Err(Lost::Silent));
        }
        tokio::select! {
            biased;
            answer = &mut answer => return answer,
            () = ended => {}
        }
        // A request that was queued while the connection drained its queue for the last time is stuck there.
        if self.rewind.is_taken() { answer.await } else { Err(Lost::Stuck) }
    }

    async fn impatient(&self) {
        match self.repeat {
            Repeat::Once { patience: Some(patience) } if !self.is_repeated => {
                tokio::time::sleep(patience).await;
            }
            Repeat::Once { .. } | Repeat::Never => std::future::pending().await,
        }
    }

    /// Resolves if an idempotent request stays in its connection's queue for too long. A write keeps waiting,
    /// because the connection could send it at the moment it is abandoned.
    async fn stalled(&self) {
        if self.repeat != Repeat::Never {
            tokio::time::sleep(STALLED_AFTER).await;
            if !self.rewind.is_taken() {
                return;
            }
        }
        std::future::pending::<()>().await;
    }

    fn answered(&self, response: Response<Incoming>, ticket: Ticket) -> Response<ForwardedBody> {
        self.rewind.settle();
        self.credentials.note((&self.method, &self.headers), response.status());
        if response.status() == StatusCode::UNAUTHORIZED {
            // kube-apiserver closes the connection after a 401, and would refuse further requests on it.
            ticket.retire();
        }
        ForwardedBody::wrap(response, ticket)
    }
}

#[cfg(test)]
mod tests;
