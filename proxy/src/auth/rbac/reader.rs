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

use super::{Kind, Metadata, Rbac, RbacObject};
use crate::auth::Authorizer;
use crate::auth::grants::Named;

/// Objects per list page.
const PAGE: usize = 500;
/// The maximum size of a page or event. Upstream limits an object to about 3 MB, and typical ones have 2 KB.
const MAX_BYTES: usize = 64 << 20;
/// The minimum watch duration. The maximum is twice that.
const WATCH_SECONDS: u64 = 300;
/// The timeout for one page.
const PAGE_LIMIT: Duration = Duration::from_secs(60);
/// The initial and maximum backoff after a failure.
const MIN_BACKOFF: Duration = Duration::from_secs(1);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
/// The retry delay after 403, 404 or a full index.
const REFUSED_PAUSE: Duration = Duration::from_secs(300);

/// Watches RBAC objects and reports possible revocations to the authorizer.
#[derive(Debug)]
pub struct RbacReader {
    upstream: Upstream,
    authorizer: Authorizer,
    rbac: Mutex<Rbac>,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error("connect to upstream")]
    Connect(#[from] ConnectError),
    #[error("ask upstream")]
    Send(#[from] SendError),
    #[error("read upstream's answer")]
    Body(#[source] BoxError),
    #[error("upstream answered with {0}")]
    Answer(StatusCode),
    #[error("no answer in time")]
    Late,
    #[error("understand upstream's answer")]
    Text(#[from] serde_json::Error),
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

/// The position reached in a resource.
enum Reached {
    /// A watch can resume from this resourceVersion.
    At(Box<str>),
    /// A relist is required.
    Nowhere,
}

/// Counts a resource as watched until dropped.
struct Watched<'a>(&'a RbacReader);

// === impl RbacReader ===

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
        for turn in 0_usize.. {
            let began = Instant::now();
            let Err(error) = self.read(turn).await;
            debug!(error = &error as &dyn std::error::Error, "reading of rights broke off");
            if began.elapsed() > MAX_BACKOFF {
                backoff.reset();
            }
            tokio::time::sleep(backoff.next_delay()).await;
        }
    }

    async fn read(&self, turn: usize) -> Result<Infallible, ReadError> {
        let instances = self.upstream.instances();
        let instance = instances.get(turn % instances.len().max(1)).ok_or(ConnectError::NoInstance)?;
        let connection = instance.connect(Role::Review).await?;
        let [roles, bindings, cluster_roles, cluster_bindings] =
            Kind::ALL.map(|kind| Box::pin(self.follow(kind, &connection)));
        let never = tokio::try_join!(roles, bindings, cluster_roles, cluster_bindings)?;
        Ok(never.0)
    }

    /// Lists and watches one resource until an error requires a new connection.
    async fn follow(&self, kind: Kind, connection: &Connection) -> Result<Infallible, ReadError> {
        loop {
            let pause = match self.read_kind(kind, connection).await {
                Ok(()) if self.rbac.lock().is_full() => {
                    warn!(
                        resource = kind.resource(),
                        "too many rights to remember: those that are lost are noticed later"
                    );
                    self.rbac.lock().forget(kind);
                    REFUSED_PAUSE
                }
                Ok(()) => MIN_BACKOFF,
                Err(ReadError::Answer(StatusCode::FORBIDDEN | StatusCode::NOT_FOUND)) => {
                    info!(
                        resource = kind.resource(),
                        "cannot read rights: those that are lost are noticed later"
                    );
                    self.rbac.lock().forget(kind);
                    REFUSED_PAUSE
                }
                Err(error) => return Err(error),
            };
            tokio::time::sleep(pause).await;
        }
    }

    /// Lists once, then watches until a relist is required.
    async fn read_kind(&self, kind: Kind, connection: &Connection) -> Result<(), ReadError> {
        let mut reached = self.list(kind, connection).await?;
        let mut watched = None;
        while let Reached::At(version) = reached {
            watched.get_or_insert_with(|| Watched::new(self));
            reached = self.watch((kind, version), connection).await?;
        }
        Ok(())
    }

    async fn list(&self, kind: Kind, connection: &Connection) -> Result<Reached, ReadError> {
        let mut all = HashSet::new();
        let mut token = None;
        loop {
            let path = collection(kind)
                .with_param("limit", PAGE)
                .with_optional_param("continue", token.as_ref())
                .to_string();
            let asked = async { whole(get(connection, &path).await?).await };
            let page = tokio::time::timeout(PAGE_LIMIT, asked).await.map_err(|_| ReadError::Late)??;
            let List { metadata, items } = serde_json::from_slice(&page)?;
            for item in items {
                all.insert(item.key(kind));
                self.set(kind, item);
            }
            if self.rbac.lock().is_full() {
                return Ok(Reached::Nowhere);
            }
            match metadata.more.filter(|more| !more.is_empty()) {
                Some(next) => token = Some(next),
                None => {
                    let gone = self.rbac.lock().retain(kind, &all);
                    gone.iter().for_each(|named| self.tell(named));
                    return Ok(Reached::At(metadata.resource_version));
                }
            }
        }
    }

    /// Runs one watch to its end.
    async fn watch(
        &self,
        (kind, mut version): (Kind, Box<str>),
        connection: &Connection,
    ) -> Result<Reached, ReadError> {
        let seconds = rand::random_range(WATCH_SECONDS..2 * WATCH_SECONDS);
        let path = collection(kind)
            .with_param("watch", 1)
            .with_param("allowWatchBookmarks", true)
            .with_param("resourceVersion", &version)
            .with_param("timeoutSeconds", seconds)
            .to_string();
        let mut body = match get(connection, &path).await {
            Err(ReadError::Answer(StatusCode::GONE)) => return Ok(Reached::Nowhere),
            body => body?,
        };
        let mut text = BytesMut::new();
        while let Some(frame) = body.frame().await {
            let Ok(data) = frame.map_err(|error| ReadError::Body(error.into()))?.into_data() else {
                continue;
            };
            text.extend_from_slice(&data);
            while let Some(length) = line(&text) {
                let line = text.split_to(length);
                match self.event(kind, &line)? {
                    Some(reached) => version = reached,
                    None => return Ok(Reached::Nowhere),
                }
            }
            if text.len() > MAX_BYTES || self.rbac.lock().is_full() {
                return Ok(Reached::Nowhere);
            }
        }
        Ok(Reached::At(version))
    }

    /// Applies an event and returns its resourceVersion. `None` for an ERROR event.
    fn event(&self, kind: Kind, line: &[u8]) -> Result<Option<Box<str>>, ReadError> {
        let Event { r#type, object } = serde_json::from_slice(line)?;
        if r#type == "ERROR" {
            return Ok(None);
        }
        let object: RbacObject<'_> = serde_json::from_str(object.get())?;
        let reached = object.metadata.resource_version.clone();
        match r#type {
            "DELETED" => {
                let named = self.rbac.lock().delete(&object.key(kind));
                named.iter().for_each(|named| self.tell(named));
            }
            "ADDED" | "MODIFIED" => self.set(kind, object),
            _ => {}
        }
        Ok(Some(reached))
    }

    fn set(&self, kind: Kind, object: RbacObject<'_>) {
        let named = self.rbac.lock().set(kind, object);
        named.iter().for_each(|named| self.tell(named));
    }

    fn tell(&self, named: &Named) {
        let questions = self.authorizer.standings.changed(named, Instant::now());
        debug!(subjects = named.subjects.len(), questions, "rights have changed");
    }
}

// === impl Watched ===

impl<'a> Watched<'a> {
    fn new(reader: &'a RbacReader) -> Self {
        reader.authorizer.rechecks.kinds.inc();
        Self(reader)
    }
}

impl Drop for Watched<'_> {
    fn drop(&mut self) {
        self.0.authorizer.rechecks.kinds.dec();
    }
}

fn collection(kind: Kind) -> RequestTarget {
    RequestTarget::from_escaped_path("/apis/rbac.authorization.k8s.io/v1").with_segment(kind.resource())
}

/// The length of the first line, if it is complete.
fn line(text: &[u8]) -> Option<usize> {
    text.iter().position(|byte| *byte == b'\n').map(|end| end + 1)
}

async fn get(connection: &Connection, path: &str) -> Result<Incoming, ReadError> {
    let mut request = Request::new(Bytes::new());
    *request.uri_mut() =
        path.parse().map_err(|error: http::uri::InvalidUri| ReadError::Body(error.into()))?;
    let json = http::HeaderValue::from_static("application/json");
    request.headers_mut().insert(http::header::ACCEPT, json);
    let answer = connection.send(request).await?;
    match answer.status() {
        StatusCode::OK => Ok(answer.into_body()),
        status => Err(ReadError::Answer(status)),
    }
}

async fn whole(body: Incoming) -> Result<Bytes, ReadError> {
    let body = Limited::new(body, MAX_BYTES).collect().await;
    Ok(body.map_err(ReadError::Body)?.to_bytes())
}
