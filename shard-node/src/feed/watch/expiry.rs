//! Holds the deletions of Events back until their revision is complete.
//!
//! etcd expires up to 1,000 Events in one revision, and nothing marks the last of them. A watch that resumes from that
//! revision gets none of them. So the first deletion at R advances the feed only to R - 1, from where a broken watch
//! gets all of them again.
//!
//! A later event shows that R is complete. A pause shows nothing, so after one the feed counts the Events before and
//! at R, which differ by R's deletions.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use weir_core::ResourceVersion;
use weir_core::message::{Change, ChangeKind};
use weir_core::mirror::MirrorSpec;
use weir_daemon::backoff::Backoff;
use weir_upstream::Connection;

use crate::feed::count::count;
use crate::feed::request::RequestError;

/// The wait for a later event, which saves the count. Consistent reads wait meanwhile.
const PAUSE: Duration = Duration::from_millis(200);

/// The deletions at the end of a watch of Events.
pub(super) struct Expiry {
    connection: Arc<Connection>,
    spec: Arc<MirrorSpec>,
    /// Deletions of one revision.
    held: Vec<Change>,
    /// How many that revision has.
    expected: Expected,
}

enum Expected {
    Nothing,
    Counting(BoxFuture<'static, Result<usize, RequestError>>),
    Counted(usize),
}

impl Expiry {
    pub(super) fn new(connection: Arc<Connection>, spec: Arc<MirrorSpec>) -> Self {
        Self { connection, spec, held: Vec::new(), expected: Expected::Nothing }
    }

    /// Takes the watch's next changes, and returns those whose revisions are complete.
    pub(super) fn push(&mut self, changes: Vec<Change>) -> Vec<Change> {
        let before = self.revision();
        self.held.extend(changes);
        let open = self.held.last().filter(|last| last.kind == ChangeKind::Delete).map(|last| last.rv);
        let of_open = self.held.iter().rev().take_while(|change| Some(change.rv) == open).count();
        let complete = self.held.drain(..self.held.len() - of_open).collect();
        if open != before {
            let count = |at| count_deletions(self.connection.clone(), self.spec.clone(), at).boxed();
            self.expected = open.map_or(Expected::Nothing, |at| Expected::Counting(count(at)));
        }
        complete
    }

    /// The revision that may be incomplete.
    pub(super) fn revision(&self) -> Option<ResourceVersion> {
        self.held.first().map(|change| change.rv)
    }

    /// The size of the held objects.
    pub(super) fn bytes(&self) -> usize {
        self.held.iter().map(|change| change.object.bytes().len()).sum()
    }

    /// Returns the held deletions once the count shows that none is missing. Cancel safe.
    pub(super) async fn completed(&mut self) -> Result<Vec<Change>, RequestError> {
        if let Expected::Counting(counting) = &mut self.expected {
            let counted = counting.await;
            self.expected = Expected::Nothing;
            self.expected = Expected::Counted(counted?);
        }
        if !matches!(self.expected, Expected::Counted(deletions) if self.held.len() >= deletions) {
            return pending().await;
        }
        self.expected = Expected::Nothing;
        Ok(std::mem::take(&mut self.held))
    }
}

impl std::fmt::Debug for Expiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Expiry").field("held", &self.held.len()).finish_non_exhaustive()
    }
}

/// Counts the deletions of a revision. Retries while upstream is overloaded, and never resolves if it does not count.
async fn count_deletions(
    connection: Arc<Connection>,
    spec: Arc<MirrorSpec>,
    at: ResourceVersion,
) -> Result<usize, RequestError> {
    sleep(PAUSE).await;
    let mut backoff = Backoff::cheap();
    loop {
        let count = |at| count(&connection, &spec, Some(at));
        match tokio::try_join!(count(at.previous()), count(at)) {
            Ok((Some(before), Some(after))) => return Ok(before.saturating_sub(after)),
            Ok(_) => return pending().await,
            Err(error) if matches!(error.code(), Some(429 | 500..)) => {
                sleep(backoff.next_delay().max(error.retry_after())).await;
            }
            Err(error) => return Err(error),
        }
    }
}
