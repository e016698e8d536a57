//! Finds out which objects changed shortly before a mirror's first list, so that the watches of an earlier process
//! can resume.
//!
//! A watch from below that list has missed nothing if no object in its scope changed in between. A short watch on
//! the feed's own connection tells. The objects are not kept: without their previous versions, no selector could
//! be applied to them.
//!
//! The clients of a quiet resource resume from revisions that are minutes older than the first list, so
//! without this check they would list again after each rollout of weir. The alternatives do less, or cost
//! more:
//!
//! * The old process could bring every mirror to the current revision before it stops. The last bookmark that
//!   it sends to each watch has the same effect, and a crash would need this check anyway.
//! * The floor could be lowered to the resource's last change. After one change in any namespace, no watch
//!   from before that change could resume, even in another namespace.
//! * The missed events could be replayed, but the previous versions would take a second list at an older
//!   revision.
//! * The mirrors could be copied from a sibling, but `weir serve` would need the peer port and its
//!   certificates.
//!
//! For a kind without a watch cache, the short watch gets no bookmark, and so never shows that nothing has
//! changed. A client's watch therefore waits only briefly for the result. weir stops resuming watches in this
//! way when the mirror's floor first rises above the revision of the first list. Shard nodes do not need the
//! short watch, since they copy a replica.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::warn;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorSpec;
use weir_core::{History, ObjectKey, ResourceVersion};
use weir_upstream::Connection;

use super::freshness::CATCH_UP_TIMEOUT_SECONDS;
use super::handle::FeedHandle;
use super::watch::{FeedWatch, WatchError};

/// The changes that are kept, at about 100 bytes each. Beyond it, the gap starts later.
const MAX_CHANGES: usize = 4_096;
/// The watches of one read. The second is for a bookmark that fell short or did not come.
const WATCHES_PER_READ: usize = 2;
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// The shortest time between the starts of two reads.
const READ_INTERVAL: Duration = Duration::from_secs(1);
/// After a read has failed, no watch waits for another for so long.
const FAILURE_BACKOFF: Duration = Duration::from_secs(10);

/// The revisions below a mirror's first list.
#[derive(Debug)]
pub struct Gap {
    history: History,
    /// The revision of the first list.
    end: ResourceVersion,
    state: watch::Sender<State>,
}

#[derive(Debug)]
struct State {
    known: Changes,
    /// No read starts below this revision: upstream lacks those events, or they are too many.
    oldest: ResourceVersion,
    /// The lowest revision that a watch waits for.
    wanted: Option<ResourceVersion>,
    is_backing_off: bool,
}

/// Every change after a revision, up to the end of the gap.
#[derive(Debug)]
struct Changes {
    after: ResourceVersion,
    keys: VecDeque<(ResourceVersion, ObjectKey)>,
}

#[derive(Debug, thiserror::Error)]
enum ReadError {
    #[error(transparent)]
    Watch(#[from] WatchError),
    #[error("the feed has no verified connection")]
    Unverified,
    #[error("the watch did not reach the first list")]
    Incomplete,
}

impl Gap {
    /// The gap below a list at `end`, a revision of `history`. Nothing is learned unless [`Self::run`] is polled.
    pub fn new(history: History, end: ResourceVersion) -> Self {
        let known = Changes { after: end, keys: VecDeque::new() };
        let state = State { known, oldest: ResourceVersion::ZERO, wanted: None, is_backing_off: false };
        Self { history, end, state: watch::Sender::new(state) }
    }

    /// Whether the gap ends at this floor. A relist, a restore or a trimmed window leaves it behind.
    pub fn ends_at(&self, history: History, floor: ResourceVersion) -> bool {
        (self.history, self.end) == (history, floor)
    }

    /// Whether it is known that no object in `scope` changed between `after` and the first list.
    pub fn is_unchanged(&self, scope: &Scope, after: ResourceVersion) -> bool {
        self.state.borrow().known.is_unchanged(scope, after)
    }

    /// Waits until the changes since `after` are known, or cannot be. Concurrent callers share a read.
    pub async fn learn(&self, scope: &Scope, after: ResourceVersion) {
        let mut state = self.state.subscribe();
        loop {
            let is_open = |state: &State| state.can_read(after) && !state.known.has_change(scope, after);
            if !is_open(&state.borrow_and_update()) {
                return;
            }
            self.state.send_if_modified(|state| {
                let is_lowest = state.can_read(after) && state.wanted.is_none_or(|wanted| after < wanted);
                if is_lowest {
                    state.wanted = Some(after);
                }
                is_lowest
            });
            // The sender lives in self, so the channel cannot close.
            let _ = state.changed().await;
        }
    }

    /// Reads the changes that callers wait for. Runs until dropped.
    pub async fn run(&self, feed: &FeedHandle, spec: &Arc<MirrorSpec>) {
        let mut state = self.state.subscribe();
        loop {
            let wanted = state.wait_for(|state| state.wanted.is_some()).await.map(|state| state.wanted);
            let Ok(Some(after)) = wanted else { return };
            let interval = sleep(READ_INTERVAL);
            let read = timeout(READ_TIMEOUT, Box::pin(self.read(feed, spec, after))).await;
            match read.unwrap_or(Err(ReadError::Incomplete)) {
                Ok(changes) => self.update(|state| {
                    if changes.after > after {
                        state.oldest = changes.after;
                    }
                    state.known = changes;
                }),
                Err(ReadError::Watch(error)) if error.is_expired() => {
                    self.update(|state| state.oldest = oldest_revision(&error).max(after.next()));
                }
                Err(error) => {
                    warn!(resource = %spec.id, %after, %error, "cannot read the changes before the first list");
                    self.update(|state| state.is_backing_off = true);
                    sleep(FAILURE_BACKOFF).await;
                    self.update(|state| state.is_backing_off = false);
                }
            }
            interval.await;
        }
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        self.state.send_modify(|state| {
            change(state);
            state.wanted = state.wanted.filter(|wanted| state.can_read(*wanted));
        });
    }

    /// Any other connection than the feed's may lead to a restored cluster, or to another one.
    async fn read(
        &self,
        feed: &FeedHandle,
        spec: &Arc<MirrorSpec>,
        after: ResourceVersion,
    ) -> Result<Changes, ReadError> {
        let connection = feed.watched_connection().await.ok_or(ReadError::Unverified)?;
        // The probe brings the instance's watch cache, and so its bookmarks, up to the first list.
        feed.newest(false).await.ok_or(ReadError::Unverified)?;
        let changes = self.watch(&connection, spec, after).await;
        let is_verified =
            feed.is_verified() && feed.source() == Some(connection.id()) && feed.history() == self.history;
        if is_verified { changes } else { Err(ReadError::Unverified) }
    }

    /// Watches until an event or a bookmark shows that no change up to the first list is still to come.
    async fn watch(
        &self,
        connection: &Arc<Connection>,
        spec: &Arc<MirrorSpec>,
        after: ResourceVersion,
    ) -> Result<Changes, ReadError> {
        let mut changes = Changes { after, keys: VecDeque::new() };
        let mut position = after;
        for _ in 0..WATCHES_PER_READ {
            let mut watch = FeedWatch::open(connection, spec, position, CATCH_UP_TIMEOUT_SECONDS).await?;
            while let Some(statement) = watch.next().await? {
                for change in statement.events().iter().filter(|change| change.rv <= self.end) {
                    changes.push(change.rv, change.object.key().clone());
                }
                position = statement.to();
                if position >= self.end {
                    return Ok(changes);
                }
            }
        }
        Err(ReadError::Incomplete)
    }
}

impl State {
    fn can_read(&self, after: ResourceVersion) -> bool {
        !self.is_backing_off && (self.oldest..self.known.after).contains(&after)
    }
}

impl Changes {
    fn push(&mut self, revision: ResourceVersion, key: ObjectKey) {
        if self.keys.len() == MAX_CHANGES
            && let Some((dropped, _)) = self.keys.pop_front()
        {
            self.after = dropped;
        }
        self.keys.push_back((revision, key));
    }

    fn has_change(&self, scope: &Scope, after: ResourceVersion) -> bool {
        self.keys.iter().rev().take_while(|(revision, _)| *revision > after).any(|(_, key)| {
            scope.namespace.as_deref().is_none_or(|namespace| namespace == key.namespace())
                && scope.name.as_deref().is_none_or(|name| name == key.name())
        })
    }

    fn is_unchanged(&self, scope: &Scope, after: ResourceVersion) -> bool {
        after >= self.after && !self.has_change(scope, after)
    }
}

/// The revision in `too old resource version: 7 (120)`. Zero if the error names none.
fn oldest_revision(error: &WatchError) -> ResourceVersion {
    let WatchError::Ended { message, .. } = error else { return ResourceVersion::ZERO };
    let named = message.strip_suffix(')').and_then(|text| text.rsplit_once('(')?.1.parse().ok());
    named.unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_dropped_change_is_not_taken_for_no_change() {
        let rv = ResourceVersion::new;
        let scope = Scope { namespace: Some("quiet".into()), name: None };
        let mut changes = Changes { after: rv(1), keys: VecDeque::new() };
        changes.push(rv(5), ObjectKey::new("quiet", "a"));
        let unchanged = |changes: &Changes| [0, 4, 5].map(|after| changes.is_unchanged(&scope, rv(after)));
        assert_eq!(unchanged(&changes), [false, false, true]);
        for revision in (6..).take(MAX_CHANGES) {
            changes.push(rv(revision), ObjectKey::new("busy", "a"));
        }
        assert_eq!((changes.keys.len(), unchanged(&changes)), (MAX_CHANGES, [false, false, true]));
    }
}
