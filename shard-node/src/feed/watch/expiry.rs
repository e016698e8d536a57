//! Holds the deletions of Events back until their revision is complete.
//!
//! etcd expires up to 1,000 Events in one revision, and nothing marks the last of them. A watch that resumes from that
//! revision gets none of them. So the first deletion at R advances the feed only to R - 1, from where a broken watch
//! gets all of them again.
//!
//! A later event shows that R is complete. A pause shows nothing, so after one the feed counts the Events before and
//! at R, which differ by R's deletions.
//!
//! An operator who deletes Events to shrink etcd compacts it next. The Events before R then follow from a count at the watch's
//! start and from its events since. If R is compacted too, a count of the present stands for it. That number is too low if an
//! Event has been created since, so it is trusted only while the watch is silent.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use tokio::time::{Instant, sleep, sleep_until};
use weir_core::ResourceVersion;
use weir_core::message::{Change, ChangeKind};
use weir_core::mirror::MirrorSpec;
use weir_daemon::backoff::Backoff;
use weir_upstream::Connection;

use crate::feed::count::count;
use crate::feed::request::RequestError;

/// The wait for a later event, which saves the counts, unless a read waits. kine expires each Event in a revision of its own,
/// and counts with a query of all Events.
const PAUSE: Duration = Duration::from_secs(2);

/// The deletions at the end of a watch of Events.
pub(super) struct Expiry {
    connection: Arc<Connection>,
    spec: Arc<MirrorSpec>,
    /// Deletions of one revision.
    held: Vec<Change>,
    pushed_at: Instant,
    /// How many that revision has.
    expected: Expected,
    /// The revision of the latest probe, for which a read may wait.
    awaited: ResourceVersion,
    first_count: Option<BoxFuture<'static, Option<usize>>>,
    /// The number of Events at the watch's start, if it is known.
    at_start: Option<usize>,
    added: usize,
    /// Without those in `held`.
    deleted: usize,
}

enum Expected {
    /// No revision is open, or only a later event can complete it.
    Unknown,
    PausedUntil(Instant),
    Counting(BoxFuture<'static, Result<Self, RequestError>>),
    /// The number of deletions that complete the revision.
    Counted(usize),
    /// The same number, unless an Event has changed since the revision. That change then completes it.
    Estimated(usize),
}

impl Expiry {
    pub(super) fn new(connection: Arc<Connection>, spec: Arc<MirrorSpec>) -> Self {
        Self {
            connection,
            spec,
            held: Vec::new(),
            pushed_at: Instant::now(),
            expected: Expected::Unknown,
            awaited: ResourceVersion::ZERO,
            first_count: None,
            at_start: None,
            added: 0,
            deleted: 0,
        }
    }

    /// Counts the Events at the revision from which the watch starts. If that fails, a revision that is compacted at once
    /// waits for a later event.
    pub(super) fn count_at_start(&mut self, start: ResourceVersion) {
        let connection = self.connection.clone();
        let spec = self.spec.clone();
        self.first_count =
            Some(async move { count(&connection, &spec.id.resource, Some(start)).await.ok()? }.boxed());
    }

    /// Sends later counts on another connection, and repeats one that is under way or has failed.
    pub(super) fn move_to(&mut self, connection: Arc<Connection>) {
        self.connection = connection;
        self.pause();
    }

    pub(super) fn on_awaited(&mut self, revision: ResourceVersion) {
        self.awaited = self.awaited.max(revision);
    }

    /// Takes the watch's next changes, of which so many are creations, and returns those whose revisions are complete.
    pub(super) fn push(&mut self, changes: Vec<Change>, added: usize) -> Vec<Change> {
        let before = self.revision();
        self.pushed_at = Instant::now();
        self.added += added;
        self.held.extend(changes);
        let open = self.held.last().filter(|last| last.kind == ChangeKind::Delete).map(|last| last.rv);
        let of_open = self.held.iter().rev().take_while(|change| Some(change.rv) == open).count();
        let complete = self.release(self.held.len() - of_open);
        if open != before {
            self.pause();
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
        if let Some(counting) = &mut self.first_count {
            self.at_start = counting.await;
            self.first_count = None;
        }
        let Some(open) = self.revision() else { return pending().await };
        if let Expected::PausedUntil(end) = self.expected {
            if self.awaited < open {
                sleep_until(end).await;
            }
            let before = self.at_start.and_then(|at_start| (at_start + self.added).checked_sub(self.deleted));
            let counting = count_with_retries(self.connection.clone(), self.spec.clone(), open, before);
            self.expected = Expected::Counting(counting.boxed());
        }
        if let Expected::Counting(counting) = &mut self.expected {
            let counted = counting.await;
            self.expected = Expected::Unknown;
            self.expected = counted?;
        }
        match self.expected {
            Expected::Counted(deletions) if self.held.len() >= deletions => {}
            Expected::Estimated(deletions) if self.held.len() == deletions => {
                sleep_until(self.pushed_at + PAUSE).await;
            }
            _ => return pending().await,
        }
        self.expected = Expected::Unknown;
        Ok(self.release(self.held.len()))
    }

    fn pause(&mut self) {
        self.expected =
            self.revision().map_or(Expected::Unknown, |_| Expected::PausedUntil(Instant::now() + PAUSE));
    }

    fn release(&mut self, count: usize) -> Vec<Change> {
        let released: Vec<Change> = self.held.drain(..count).collect();
        self.deleted += released.iter().filter(|change| change.kind == ChangeKind::Delete).count();
        released
    }
}

impl std::fmt::Debug for Expiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Expiry").field("held", &self.held.len()).finish_non_exhaustive()
    }
}

/// Like [`count_deletions`], but retries while upstream is overloaded.
async fn count_with_retries(
    connection: Arc<Connection>,
    spec: Arc<MirrorSpec>,
    at: ResourceVersion,
    known_before: Option<usize>,
) -> Result<Expected, RequestError> {
    let mut backoff = Backoff::cheap();
    loop {
        match count_deletions(&connection, &spec, at, known_before).await {
            Err(error) if matches!(error.code(), Some(429 | 500..)) => {
                sleep(backoff.next_delay().max(error.retry_after())).await;
            }
            counted => return counted,
        }
    }
}

/// Counts the deletions of a revision. `known_before` is the number of Events before it, by the watch's own events.
async fn count_deletions(
    connection: &Connection,
    spec: &MirrorSpec,
    at: ResourceVersion,
    known_before: Option<usize>,
) -> Result<Expected, RequestError> {
    let count = |at| count(connection, &spec.id.resource, at);
    let is_compacted = |error: &RequestError| error.code() == Some(410);
    let (before, after) = tokio::join!(count(Some(at.previous())), count(Some(at)));
    let before = match before {
        Err(error) if is_compacted(&error) => known_before,
        before => before?,
    };
    let deletions = |after: Option<usize>| Some(before?.saturating_sub(after?));
    let expected = match after {
        Err(error) if is_compacted(&error) => deletions(count(None).await?).map(Expected::Estimated),
        after => deletions(after?).map(Expected::Counted),
    };
    Ok(expected.unwrap_or(Expected::Unknown))
}
