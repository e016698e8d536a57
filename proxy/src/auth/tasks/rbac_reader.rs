//! Lists and watches the four RBAC resources with weir's own credentials, over one connection, and service
//! accounts too while the local authorizer is on. A relist is compared with the index, which reveals changes
//! missed in a gap.
//!
//! Read access is optional. Without it, every decision is an access review and revocations wait for the
//! periodic reauthorization, which is slower but equally correct.
//!
//! `kube::runtime::watcher` is not used: it has no size limit on a page or event, and adapting the pinned
//! connection and the delay after 403 to it would take as much code as the list and watch loops here.

mod flagz;
mod probe;
mod watch;

use std::collections::{HashMap, HashSet};
use std::convert::Infallible;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::select_all;
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Collected, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::task::consume_budget;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::{GroupResource, RequestTarget, ResourceVersion};
use weir_daemon::Retried;
use weir_daemon::backoff::Backoff;
use weir_upstream::{BoxError, ConnectError, Connection, Role, SendError, Upstream};

use self::flagz::until_instance_returns;
use self::watch::Silences;
use crate::auth::Authorizer;
use crate::auth::chain::{Chain, Reason, UpstreamAuthorizers};
use crate::auth::grants::RbacChange;
use crate::auth::local::rbac::{Metadata, RbacKind, RbacObject};
use crate::auth::local::{Freshness, Input, InputState, LocalAuthorizer, Reload};

const JSON: &str = "application/json";
/// Objects per list page.
const PAGE_SIZE: usize = 500;
/// The maximum size of a page or event. Upstream limits an object to about 3 MB, and typical ones have 2 KB.
const MAX_BYTES: usize = 64 << 20;
/// The timeout for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// A connection that has lasted this long resets the backoff.
const STABLE_CONNECTION: Duration = Duration::from_secs(30);
/// The delay before the list that follows an expired watch.
const RELIST_DELAY: Duration = Duration::from_secs(1);
/// The retry delay after 403, 404 or a full index.
const UNAVAILABLE_BACKOFF: Duration = Duration::from_secs(300);

/// Watches the inputs of the local authorizer, and reports possible revocations.
#[derive(Debug)]
pub struct RbacReader {
    upstream: Upstream,
    authorizer: Authorizer,
    /// The index of the instance that the first connection goes to.
    first_instance: usize,
    /// Whether weir has had the permissions for local authorization. A refusal is then retried soon, since a
    /// starting apiserver refuses weir until it has loaded its own RBAC objects.
    has_been_on: AtomicBool,
    /// Each instance's last result of `/flagz`, by its name.
    chains: Mutex<HashMap<String, Chain>>,
    silences: Silences,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("connect to upstream")]
    Connect(#[from] ConnectError),
    #[error("send the request")]
    Send(#[from] SendError),
    #[error("read the response")]
    Body(#[source] BoxError),
    #[error("upstream responded with {0}")]
    Status(StatusCode),
    #[error("something in front of the apiserver has responded with {0}")]
    Gateway(StatusCode),
    #[error("this apiserver is not ready, and another one is")]
    NotReady,
    #[error("the list request timed out")]
    Timeout,
    #[error("an event is too large")]
    TooLarge,
    #[error("the resourceVersion is not a number, or has gone back")]
    Revision,
    #[error("decode the response")]
    Decode(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct List<'a> {
    metadata: Metadata,
    #[serde(borrow)]
    items: Vec<RbacObject<'a>>,
}

/// The resourceVersion from which a watch can resume. `None` if a relist is required.
type ResumeVersion = Option<ResourceVersion>;

/// Counts an input as watched until dropped.
struct WatchedGuard<'a> {
    reader: &'a RbacReader,
    input: Input,
}

impl RbacReader {
    /// Creates a reader that reports to `authorizer`. `process_name` chooses the first apiserver, so that the loss of one
    /// does not send the reviews of all proxies upstream at once.
    pub fn new(upstream: Upstream, authorizer: Authorizer, process_name: &str) -> Self {
        Self {
            first_instance: upstream.first_instance(process_name),
            upstream,
            authorizer,
            has_been_on: AtomicBool::new(false),
            chains: Mutex::default(),
            silences: Silences::default(),
        }
    }

    /// Runs until dropped.
    pub async fn run(self) {
        let is_auto = self.local().configured() == UpstreamAuthorizers::Auto;
        if self.local().configured() == UpstreamAuthorizers::None {
            self.local().log_chain();
        }
        let mut backoff = Backoff::costly();
        // The shortest delay is only for a connection that has worked for a while.
        backoff.next_delay();
        for attempt in self.first_instance..=usize::MAX {
            let started_at = Instant::now();
            let Err(error) = self.run_connection(attempt).await;
            Retried::Authorization.failed("RBAC watches", &error);
            debug!(error = &error as &dyn std::error::Error, "RBAC watch failed; reconnecting");
            if self.has_been_on() && self.upstream.is_restarting() {
                self.local().announce(Reload::Rbac, Instant::now());
            }
            if is_auto {
                self.local().set_chain(Chain::none(Reason::Unread));
            }
            // Another instance is ready, and every read costs a review until that has been listed.
            if matches!(error, ReadError::NotReady) {
                continue;
            }
            if started_at.elapsed() > STABLE_CONNECTION {
                backoff.reset();
            } else if self.upstream.is_restarting() {
                // The inputs have to be back before the clients are, so an outage does not lengthen the delay beyond 2 s.
                backoff.reset();
                backoff.next_delay();
            }
            // Every read costs a review meanwhile.
            tokio::time::sleep(backoff.next_delay().min(Backoff::cheap().max_delay())).await;
        }
    }

    fn local(&self) -> &LocalAuthorizer {
        &self.authorizer.local
    }

    fn has_been_on(&self) -> bool {
        self.has_been_on.load(Ordering::Relaxed)
    }

    async fn run_connection(&self, attempt: usize) -> Result<Infallible, ReadError> {
        let mut instances = self.upstream.instances().to_vec();
        instances.retain(|instance| !self.upstream.avoids(instance));
        let instance = instances.get(attempt % instances.len().max(1)).ok_or(ConnectError::NoInstance)?;
        let connection = instance.connect(Role::Review).await?;
        let rbac = RbacKind::ALL.map(|kind| Box::pin(self.reflect(Input::Rbac(kind), &connection)));
        let accounts = async {
            self.local().until_on().await;
            self.reflect(Input::ServiceAccounts, &connection).await
        };
        tokio::select! {
            // The chain is settled first, so that no decision rests on that of the previous connection.
            biased;
            result = Box::pin(self.follow_chain(&connection)) => result,
            (result, ..) = select_all(rbac) => result,
            result = Box::pin(accounts) => result,
            result = Box::pin(self.probe_on_request(&connection)) => result,
            never = Box::pin(self.follow_instances()) => match never {},
            _ = Box::pin(self.upstream.until_departure(&connection)) => Err(ReadError::NotReady),
        }
    }

    /// Records the new connections to all instances, whose restarts the reader's own connection outlives.
    async fn follow_instances(&self) -> Infallible {
        self.local().until_on().await;
        let mut events = self.upstream.instance_events();
        loop {
            until_instance_returns(&mut events).await;
            self.local().inputs_mut().record_connection(Instant::now());
        }
    }

    /// Lists and watches one resource until an error requires a new connection.
    async fn reflect(&self, input: Input, connection: &Connection) -> Result<Infallible, ReadError> {
        let resource = input.resource();
        let mut refusals = Backoff::costly();
        let consequence = match input {
            Input::Rbac(_) => "every read is reviewed, and revocations wait for the periodic re-check",
            Input::ServiceAccounts => "pod-bound tokens are authenticated as often as other tokens",
        };
        loop {
            let result = self.list_and_watch(input, connection).await;
            let is_full = self.local().inputs().is_full(input);
            let delay = match result {
                Ok(()) if is_full => {
                    let error = std::io::Error::other("too many objects");
                    Retried::Authorization.failed_with_delay(resource, &error, UNAVAILABLE_BACKOFF);
                    warn!(resource, consequence, "too many objects to index for authorization");
                    self.give_up(input).await;
                    UNAVAILABLE_BACKOFF
                }
                Ok(()) => RELIST_DELAY,
                Err(error @ ReadError::Status(StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)) => {
                    info!(resource, consequence, "cannot watch objects for authorization");
                    self.give_up(input).await;
                    if self.has_been_on() {
                        Retried::Authorization.failed_with_delay(resource, &error, refusals.max_delay());
                        refusals.next_delay()
                    } else {
                        UNAVAILABLE_BACKOFF
                    }
                }
                Err(error) => return Err(error),
            };
            tokio::time::sleep(delay).await;
        }
    }

    /// Drops the objects of an input that cannot be watched. They still exist, so this reports no change.
    async fn give_up(&self, input: Input) {
        self.local().inputs_mut().set_state(input, InputState::Unavailable);
        *self.local().inputs_mut().freshness_mut(input) = Freshness::default();
        for key in self.local().unlisted(input, &HashSet::new()) {
            self.local().forget(input, &key);
            consume_budget().await;
        }
    }

    /// Lists once, then watches until a relist is required.
    async fn list_and_watch(&self, input: Input, connection: &Connection) -> Result<(), ReadError> {
        let mut resume_at = self.list(input, connection).await?;
        let mut watched = None;
        while let Some(version) = resume_at {
            watched.get_or_insert_with(|| WatchedGuard::new(self, input));
            resume_at = self.watch(input, version, connection).await?;
        }
        Ok(())
    }

    async fn list(&self, input: Input, connection: &Connection) -> Result<ResumeVersion, ReadError> {
        self.local().inputs_mut().set_state(input, InputState::Loading);
        let sent_at = Instant::now();
        let mut listed = HashSet::new();
        let mut token = None;
        loop {
            let path = collection(input)
                .with_param("limit", PAGE_SIZE)
                .with_optional_param("continue", token.as_ref())
                .to_string();
            let page = tokio::time::timeout(PAGE_TIMEOUT, fetch(connection, &path, JSON)).await;
            let page = page.map_err(|_| ReadError::Timeout)??;
            let List { metadata, items } = serde_json::from_slice(&page)?;
            connection.object_counter(group_resource(input)).add_listed(items.len());
            // Every connection begins with a list. A gateway keeps the connection, but a restart expires the watches.
            self.local().inputs_mut().record_connection(sent_at);
            if self.local().is_announced(Reload::Rbac, Instant::now()) {
                self.local().announce(Reload::Rbac, Instant::now());
            }
            for item in items {
                listed.insert(item.metadata.key());
                self.report(self.local().set(input, item, Instant::now()));
                consume_budget().await;
            }
            if self.local().inputs().is_full(input) {
                return Ok(None);
            }
            let revision = metadata.revision().ok_or(ReadError::Revision)?;
            token = metadata.continue_token.filter(|continue_token| !continue_token.is_empty());
            if token.is_some() {
                continue;
            }
            for key in self.local().unlisted(input, &listed) {
                self.report(self.local().delete(input, &key, Instant::now()));
                consume_budget().await;
            }
            let listed = Freshness::of_list(revision, sent_at);
            let before = std::mem::replace(self.local().inputs_mut().freshness_mut(input), listed);
            // Only a comparison with an earlier list shows what was deleted since the reviews of the open watches.
            if before.applied().is_zero() {
                for (caller_key, _) in self.authorizer.grants.callers_in_round() {
                    self.authorizer.hasten_all(caller_key);
                }
            }
            // A list is also as good as a probe, and no further probe may be requested.
            for subject in [input.resource(), "RBAC watches", "RBAC probes"] {
                Retried::Authorization.succeeded(subject);
            }
            return Ok(Some(revision));
        }
    }

    fn report(&self, change: Option<RbacChange>) {
        if let Some(change) = change {
            let reviews = self.authorizer.on_rbac_change(&change);
            debug!(subjects = change.subjects.len(), reviews, "RBAC change may revoke permissions");
        }
    }
}

impl<'a> WatchedGuard<'a> {
    fn new(reader: &'a RbacReader, input: Input) -> Self {
        reader
            .authorizer
            .recheck_metrics
            .watched_resources
            .inc_by(i64::from(input != Input::ServiceAccounts));
        Self { reader, input }
    }
}

impl Drop for WatchedGuard<'_> {
    fn drop(&mut self) {
        let Self { reader, input } = *self;
        reader
            .authorizer
            .recheck_metrics
            .watched_resources
            .dec_by(i64::from(input != Input::ServiceAccounts));
        let now = Instant::now();
        // An input that has worked until now is likely to work again on the next connection.
        if reader.has_been_on() && reader.local().rbac_state(now) == InputState::Watched {
            reader.local().announce(Reload::Rbac, now);
        }
        reader.local().inputs_mut().set_state(input, InputState::Loading);
    }
}

fn group_resource(input: Input) -> GroupResource {
    let group = match input {
        Input::Rbac(_) => "rbac.authorization.k8s.io",
        Input::ServiceAccounts => "",
    };
    GroupResource { group: group.into(), resource: input.resource().into() }
}

fn prefix(input: Input) -> RequestTarget {
    RequestTarget::from_escaped_path(match input {
        Input::Rbac(_) => "/apis/rbac.authorization.k8s.io/v1",
        Input::ServiceAccounts => "/api/v1",
    })
}

fn collection(input: Input) -> RequestTarget {
    prefix(input).with_segment(input.resource())
}

/// The whole body of a response.
async fn fetch(connection: &Connection, path: &str, accept: &'static str) -> Result<Bytes, ReadError> {
    let body = Limited::new(get(connection, path, accept).await?, MAX_BYTES).collect().await;
    Ok(body.map_err(ReadError::Body)?.to_bytes())
}

async fn get(connection: &Connection, path: &str, accept: &'static str) -> Result<Incoming, ReadError> {
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() =
        path.parse().map_err(|error: http::uri::InvalidUri| ReadError::Body(error.into()))?;
    request.headers_mut().insert(http::header::ACCEPT, http::HeaderValue::from_static(accept));
    let response = connection.send(request).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => {
            let (head, body) = response.into_parts();
            let body = tokio::time::timeout(PAGE_TIMEOUT, Limited::new(body, MAX_BYTES).collect()).await;
            let body = body.ok().and_then(Result::ok).map_or_default(Collected::to_bytes);
            let is_gateway = connection.is_gateway_refusal(status, &head.headers, &body);
            Err(if is_gateway { ReadError::Gateway(status) } else { ReadError::Status(status) })
        }
    }
}
