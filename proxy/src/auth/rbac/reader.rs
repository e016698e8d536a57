//! Lists and watches the four RBAC resources with weir's own credentials, over one connection. A relist is
//! compared with the index, which reveals changes missed in a gap.
//!
//! Read access is optional. Without it, revocations wait for the periodic reauthorization, which is slower
//! but equally correct.
//!
//! `kube::runtime::watcher` is not used: it has no size limit on a page or event, and adapting the pinned
//! connection and the delay after 403 to it would take as much code as the list and watch loops here.

use std::collections::HashSet;
use std::convert::Infallible;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::time::Instant;
use tracing::{debug, info, warn};
use weir_core::RequestTarget;
use weir_daemon::backoff::Backoff;
use weir_upstream::{BoxError, ConnectError, Connection, Role, SendError, Upstream};

use super::{Metadata, RbacIndex, RbacKind, RbacObject};
use crate::auth::Authorizer;
use crate::auth::grants::RbacChange;

/// Objects per list page.
const PAGE_SIZE: usize = 500;
/// The maximum size of a page or event. Upstream limits an object to about 3 MB, and typical ones have 2 KB.
const MAX_BYTES: usize = 64 << 20;
/// The minimum watch duration. The maximum is twice that.
const MIN_WATCH_SECONDS: u64 = 300;
/// The timeout for one page.
const PAGE_TIMEOUT: Duration = Duration::from_secs(60);
/// The initial and maximum backoff after a failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The retry delay after 403, 404 or a full index.
const UNAVAILABLE_BACKOFF: Duration = Duration::from_secs(300);

/// Watches RBAC objects and reports possible revocations to the authorizer.
#[derive(Debug)]
pub struct RbacReader {
    upstream: Upstream,
    authorizer: Authorizer,
    rbac: Mutex<RbacIndex>,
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
    #[error("the list request timed out")]
    Timeout,
    #[error("decode the response")]
    Decode(#[from] serde_json::Error),
}

#[derive(Deserialize)]
struct List<'a> {
    metadata: Metadata,
    #[serde(borrow)]
    items: Vec<RbacObject<'a>>,
}

#[derive(Deserialize)]
struct Event<'a> {
    r#type: &'a str,
    #[serde(borrow)]
    object: &'a RawValue,
}

/// The resourceVersion from which a watch can resume. `None` if a relist is required.
type ResumeVersion = Option<Box<str>>;

/// Counts a resource as watched until dropped.
struct WatchedGuard<'a>(&'a RbacReader);

impl RbacReader {
    /// Creates a reader that reports to `authorizer`.
    pub fn new(upstream: Upstream, authorizer: Authorizer) -> Self {
        Self { upstream, authorizer, rbac: Mutex::default() }
    }

    /// Runs until dropped.
    pub async fn run(self) {
        let mut backoff = Backoff::with_jitter(MIN_BACKOFF, MAX_BACKOFF);
        // The shortest delay is only for a connection that has worked for a while.
        backoff.next_delay();
        for attempt in 0_usize.. {
            let started_at = Instant::now();
            let Err(error) = self.run_connection(attempt).await;
            debug!(error = &error as &dyn std::error::Error, "RBAC watch failed; reconnecting");
            if started_at.elapsed() > MAX_BACKOFF {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn run_connection(&self, attempt: usize) -> Result<Infallible, ReadError> {
        let instances = self.upstream.instances();
        let instance = instances.get(attempt % instances.len().max(1)).ok_or(ConnectError::NoInstance)?;
        let connection = instance.connect(Role::Review).await?;
        let [roles, bindings, cluster_roles, cluster_bindings] =
            RbacKind::ALL.map(|kind| Box::pin(self.reflect(kind, &connection)));
        let never = tokio::try_join!(roles, bindings, cluster_roles, cluster_bindings)?;
        Ok(never.0)
    }

    /// Lists and watches one resource until an error requires a new connection.
    async fn reflect(&self, kind: RbacKind, connection: &Connection) -> Result<Infallible, ReadError> {
        loop {
            let delay = match self.list_and_watch(kind, connection).await {
                Ok(()) if self.rbac.lock().is_full() => {
                    warn!(
                        resource = kind.resource(),
                        "too many RBAC objects to index; revocations wait for the periodic re-check"
                    );
                    self.rbac.lock().clear(kind);
                    UNAVAILABLE_BACKOFF
                }
                Ok(()) => MIN_BACKOFF,
                Err(ReadError::Status(StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)) => {
                    info!(
                        resource = kind.resource(),
                        "cannot watch RBAC objects; revocations wait for the periodic re-check"
                    );
                    self.rbac.lock().clear(kind);
                    UNAVAILABLE_BACKOFF
                }
                Err(error) => return Err(error),
            };
            tokio::time::sleep(delay).await;
        }
    }

    /// Lists once, then watches until a relist is required.
    async fn list_and_watch(&self, kind: RbacKind, connection: &Connection) -> Result<(), ReadError> {
        let mut resume_at = self.list(kind, connection).await?;
        let mut watched = None;
        while let Some(version) = resume_at {
            watched.get_or_insert_with(|| WatchedGuard::new(self));
            resume_at = self.watch(kind, version, connection).await?;
        }
        Ok(())
    }

    async fn list(&self, kind: RbacKind, connection: &Connection) -> Result<ResumeVersion, ReadError> {
        let mut listed = HashSet::new();
        let mut token = None;
        loop {
            let path = collection(kind)
                .with_param("limit", PAGE_SIZE)
                .with_optional_param("continue", token.as_ref())
                .to_string();
            let fetch = async {
                let body = Limited::new(get(connection, &path).await?, MAX_BYTES).collect().await;
                Ok::<_, ReadError>(body.map_err(ReadError::Body)?.to_bytes())
            };
            let page = tokio::time::timeout(PAGE_TIMEOUT, fetch).await.map_err(|_| ReadError::Timeout)??;
            let List { metadata, items } = serde_json::from_slice(&page)?;
            for item in items {
                listed.insert(item.key(kind));
                self.set(kind, item);
            }
            if self.rbac.lock().is_full() {
                return Ok(None);
            }
            match metadata.continue_token.filter(|continue_token| !continue_token.is_empty()) {
                Some(next) => token = Some(next),
                None => {
                    let deleted = self.rbac.lock().retain(kind, &listed);
                    self.report(deleted);
                    return Ok(Some(metadata.resource_version));
                }
            }
        }
    }

    /// Runs one watch to its end.
    async fn watch(
        &self,
        kind: RbacKind,
        mut version: Box<str>,
        connection: &Connection,
    ) -> Result<ResumeVersion, ReadError> {
        let seconds = rand::random_range(MIN_WATCH_SECONDS..2 * MIN_WATCH_SECONDS);
        let path = collection(kind)
            .with_param("watch", 1)
            .with_param("allowWatchBookmarks", true)
            .with_param("resourceVersion", &version)
            .with_param("timeoutSeconds", seconds)
            .to_string();
        let mut body = match get(connection, &path).await {
            Err(ReadError::Status(StatusCode::GONE)) => return Ok(None),
            body => body?,
        };
        let mut buffer = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|error| ReadError::Body(error.into()))?.into_data() else {
                continue;
            };
            buffer.extend_from_slice(&data);
            while let Some(length) = line_length(&buffer) {
                let line = buffer.split_to(length);
                let Some(resume_at) = self.apply_event(kind, &line)? else { return Ok(None) };
                version = resume_at;
            }
            if buffer.len() > MAX_BYTES || self.rbac.lock().is_full() {
                return Ok(None);
            }
        }
        Ok(Some(version))
    }

    /// Applies an event and returns its resourceVersion. `None` for an ERROR event.
    fn apply_event(&self, kind: RbacKind, line: &[u8]) -> Result<ResumeVersion, ReadError> {
        let Event { r#type, object } = serde_json::from_slice(line)?;
        if r#type == "ERROR" {
            return Ok(None);
        }
        let object: RbacObject<'_> = serde_json::from_str(object.get())?;
        let resume_at = object.metadata.resource_version.clone();
        match r#type {
            "DELETED" => {
                let change = self.rbac.lock().delete(&object.key(kind));
                self.report(change);
            }
            "ADDED" | "MODIFIED" => self.set(kind, object),
            _ => {}
        }
        Ok(Some(resume_at))
    }

    fn set(&self, kind: RbacKind, object: RbacObject<'_>) {
        let change = self.rbac.lock().set(kind, object);
        self.report(change);
    }

    fn report(&self, changes: impl IntoIterator<Item = RbacChange>) {
        for change in changes {
            let reviews = self.authorizer.grants.on_rbac_change(&change, Instant::now());
            debug!(subjects = change.subjects.len(), reviews, "RBAC change may revoke permissions");
        }
    }
}

impl<'a> WatchedGuard<'a> {
    fn new(reader: &'a RbacReader) -> Self {
        reader.authorizer.recheck_metrics.watched_resources.inc();
        Self(reader)
    }
}

impl Drop for WatchedGuard<'_> {
    fn drop(&mut self) {
        self.0.authorizer.recheck_metrics.watched_resources.dec();
    }
}

fn collection(kind: RbacKind) -> RequestTarget {
    RequestTarget::from_escaped_path("/apis/rbac.authorization.k8s.io/v1").with_segment(kind.resource())
}

/// The length of the first line, if it is complete.
fn line_length(buffer: &[u8]) -> Option<usize> {
    buffer.iter().position(|byte| *byte == b'\n').map(|end| end + 1)
}

async fn get(connection: &Connection, path: &str) -> Result<Incoming, ReadError> {
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() =
        path.parse().map_err(|error: http::uri::InvalidUri| ReadError::Body(error.into()))?;
    let json = http::HeaderValue::from_static("application/json");
    request.headers_mut().insert(http::header::ACCEPT, json);
    let response = connection.send(request).await?;
    match response.status() {
        StatusCode::OK => Ok(response.into_body()),
        status => Err(ReadError::Status(status)),
    }
}
