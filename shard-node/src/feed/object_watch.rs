//! Follows one cluster-scoped object that a feed depends on, with one watch after another on the feed's connection.

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use futures_util::stream::{self, BoxStream, StreamExt};
use serde::de::DeserializeOwned;
use tracing::debug;
use weir_core::mirror::Format;
use weir_core::object::watch_line::WatchKind;
use weir_core::{MirrorId, RequestTarget};
use weir_daemon::Retried;
use weir_daemon::backoff::{Backoff, jittered};
use weir_upstream::{Connection, WatchBody};

use super::request;
use super::watch::WatchError;
use super::watch::decode::EventBuffer;

/// The `timeoutSeconds` of each watch.
const WATCH_TIMEOUT_SECONDS: u32 = 1_800;

/// The delay between watches.
const REWATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The retry delay after a 403 or 404, neither of which is transient.
const REFUSED_BACKOFF: Duration = Duration::from_secs(600);

/// The largest accepted event, in bytes.
const MAX_EVENT_BYTES: usize = 4 << 20;

/// The object to follow.
pub(super) struct WatchedObject {
    /// The mirror that depends on it.
    pub(super) mirror: MirrorId,
    /// The path of its collection.
    pub(super) collection: &'static str,
    pub(super) name: String,
    pub(super) accept: &'static str,
}

struct Watcher {
    connection: Arc<Connection>,
    object: WatchedObject,
    open: Option<(WatchBody, EventBuffer)>,
    /// The time to wait before the next watch.
    delay: Duration,
    backoff: Backoff,
}

impl WatchedObject {
    /// Yields the object whenever a watch starts or the object changes, and `None` whenever a watch has ended or
    /// failed. A deletion yields nothing. The stream never ends.
    pub(super) fn states<T>(self, connection: Arc<Connection>) -> BoxStream<'static, Option<T>>
    where
        T: DeserializeOwned + Send + 'static,
    {
        let backoff = Backoff::costly();
        let watcher = Watcher { connection, object: self, open: None, delay: Duration::ZERO, backoff };
        let states = stream::unfold(watcher, |mut watcher| async move {
            let state = watcher.next().await;
            if !matches!(state, Ok(Some(_))) {
                watcher.on_end(state.as_ref().err());
            }
            Some((state.ok().flatten(), watcher))
        });
        states.boxed()
    }
}

impl Watcher {
    /// The newest state in the next events. `None` at the end of the watch, or if the object is unreadable.
    async fn next<T: DeserializeOwned>(&mut self) -> Result<Option<T>, WatchError> {
        let (body, buffer) = match &mut self.open {
            Some(open) => open,
            None => {
                tokio::time::sleep(self.delay).await;
                let body = self.request().await?;
                Retried::Feed.succeeded(&self.object.mirror);
                self.open.insert((body, EventBuffer::new(Format::Json)))
            }
        };
        while let Some(data) = body.next().await.map_err(WatchError::Body)? {
            buffer.push(&data);
            if buffer.len() > MAX_EVENT_BYTES {
                return Err(WatchError::LongEvent);
            }
            let Some(events) = buffer.take() else { continue };
            let mut newest = None;
            for event in events.iter() {
                match event? {
                    (WatchKind::Added | WatchKind::Modified, object) => newest = Some(object),
                    (WatchKind::Error, object) => return Err(events.status_error(object)),
                    _ => {}
                }
            }
            if let Some(object) = newest {
                return Ok(serde_json::from_slice(object).ok());
            }
        }
        Ok(None)
    }

    async fn request(&self) -> Result<WatchBody, WatchError> {
        let path = RequestTarget::from_escaped_path(self.object.collection)
            .with_param("watch", true)
            .with_param("resourceVersion", 0)
            .with_param("timeoutSeconds", WATCH_TIMEOUT_SECONDS)
            .with_name_selector(&self.object.name)
            .to_string();
        let response = request::get_as(&self.connection, &path, self.object.accept).await?;
        Ok(WatchBody::new(response.into_body(), Duration::from_secs(WATCH_TIMEOUT_SECONDS.into())))
    }

    fn on_end(&mut self, error: Option<&WatchError>) {
        self.open = None;
        let Some(error) = error else {
            self.backoff = Backoff::costly();
            self.delay = jittered(REWATCH_INTERVAL);
            return;
        };
        let WatchedObject { mirror, collection, .. } = &self.object;
        debug!(resource = %mirror.resource, collection, error = error as &dyn Error, "cannot watch an object");
        if matches!(error, WatchError::Request(error) if matches!(error.code(), Some(403 | 404))) {
            let longest = self.backoff.max_delay();
            self.backoff = Backoff::with_jitter(longest, longest);
            self.delay = jittered(REFUSED_BACKOFF);
        } else {
            Retried::Feed.failed_with_delay(mirror, error, self.backoff.max_delay());
            self.delay = self.backoff.next_delay();
        }
    }
}
