//! Decides whether a new connection follows a break in contact with upstream.
//!
//! After a GOAWAY the old connection takes no requests, but its watch goes on. If that watch is still open
//! when the new connection has been checked, no restore can lie between the two.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use weir_core::{ResourceVersion, SourceId};
use weir_upstream::Connection;

use crate::feed::error::ReadError;
use crate::feed::side_requests::LateList;
use crate::feed::watch::FeedWatch;

/// How long the old watch counts as evidence for a new connection. An open stream alone does not show that
/// its peer lives.
const MAX_HANDOVER: Duration = Duration::from_secs(5);
/// How long the old watch is read to see whether it has ended.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(10);

/// The connection that the shards' content is known to belong to, and the streams of the one before.
#[derive(Default)]
pub(super) struct Continuity {
    current: Option<SourceId>,
    previous: Option<Handover>,
}

/// How a watch relates to the one before it.
pub(super) enum Contact {
    /// It uses the same connection.
    SameConnection,
    /// The old connection still worked. A list for late subscribers that began there can go on.
    HandedOver(Option<LateList>),
    /// Upstream may have been restored in between.
    Broken,
}

struct Handover {
    /// `None` once it was found open, and has become the new connection's watch.
    watch: Option<FeedWatch>,
    late_list: Option<LateList>,
    expires: Instant,
}

impl Continuity {
    /// The shards' content is about to be listed over this connection.
    pub(super) fn listing_on(connection: &Connection) -> Self {
        Self { current: Some(connection.id()), previous: None }
    }

    /// Keeps the streams of a connection that takes no more requests.
    pub(super) fn hand_over(&mut self, watch: FeedWatch, late_list: Option<LateList>) {
        self.previous =
            Some(Handover { watch: Some(watch), late_list, expires: Instant::now() + MAX_HANDOVER });
    }

    /// Whether a list for late subscribers waits for the next connection.
    pub(super) fn has_late_list(&self) -> bool {
        self.previous.as_ref().is_some_and(|previous| previous.late_list.is_some())
    }

    /// A connection failed. An apiserver that shuts down keeps its watches open, so they prove nothing once
    /// a connection has been refused.
    pub(super) fn on_failure(&mut self, error: &ReadError) {
        let is_unreachable = matches!(error, ReadError::Connect(_));
        self.previous.take_if(|previous| is_unreachable || previous.expires <= Instant::now());
    }

    /// Takes the old connection's watch, if it is still open and has all events after `position` yet to deliver.
    pub(super) async fn take_open_watch(&mut self, position: ResourceVersion) -> Option<FeedWatch> {
        let previous = self.previous.as_mut().filter(|previous| Instant::now() < previous.expires)?;
        let watch = previous.watch.as_mut().filter(|watch| watch.position() <= position)?;
        if is_open(watch).await {
            return previous.watch.take();
        }
        self.previous = None;
        None
    }

    /// A watch was opened on this connection.
    pub(super) async fn on_watch_opened(&mut self, connection: &Connection) -> Contact {
        if self.current.replace(connection.id()) == Some(connection.id()) {
            return Contact::SameConnection;
        }
        let previous = self.previous.take().filter(|previous| Instant::now() < previous.expires);
        let Some(Handover { watch, late_list, .. }) = previous else { return Contact::Broken };
        if let Some(mut watch) = watch
            && !is_open(&mut watch).await
        {
            return Contact::Broken;
        }
        Contact::HandedOver(late_list)
    }
}

async fn is_open(watch: &mut FeedWatch) -> bool {
    timeout(DRAIN_TIMEOUT, watch.buffer_to_end()).await.is_err()
}

impl std::fmt::Debug for Continuity {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Continuity").field("current", &self.current).finish_non_exhaustive()
    }
}
