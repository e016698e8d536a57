//! Tracks which apiserver release serializes the ring's events, and which subscribers hold another's objects.
//!
//! A subscriber is notified of a new release only when it is at the digest's revision, because the events up
//! to there are part of the compared content. If its bytes differ, it reports that by resubscribing, and the
//! feed relists for all subscribers.

use std::sync::Arc;
use std::time::Duration;

use weir_core::message::FeedMessage;
use weir_core::release::{ContentRelease, MirrorDigest, Release, ReleaseAnnouncement};

use super::Ring;
use super::lists::ListCursor;
use super::subscriber::{Stage, Subscriber};

/// Apiservers with different feature gates would otherwise cause a relist whenever the feed has moved between them.
const MIN_COMPARISON_INTERVAL: Duration = Duration::from_secs(3_600);

/// The release that serializes the current events.
#[derive(Debug, Default)]
pub(super) struct ReleaseState {
    release: Option<Release>,
    /// The digest of the collection when that release took over, for subscribers that had content then.
    digest: Option<MirrorDigest>,
    /// The time from which [`Ring::compare_bytes`] has an effect again, by the ring's clock.
    next_comparison: Duration,
}

/// The prerequisite for delivering a release's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReleasePrerequisite {
    /// Nothing.
    Nothing,
    /// A digest: a subscriber holds objects that another release serialized.
    Digest,
    /// A list: a subscriber's objects differ from the current release's serialization.
    List,
}

impl Ring {
    /// Records the release that serializes all further events, with its digest of the earlier content.
    /// Without a digest, either no subscriber holds another release's objects or a list follows.
    pub(crate) fn set_release(&mut self, release: Release, digest: Option<MirrorDigest>) {
        let before = self.serializer.release.replace(release);
        let is_changed = before.is_some_and(|before| before != release);
        if digest.is_some() || is_changed {
            self.serializer.digest = digest;
        }
        if !is_changed {
            return;
        }
        let previous_writer = before.map_or(ContentRelease::Unknown, ContentRelease::Release);
        for subscriber in
            self.subscribers.values_mut().filter(|subscriber| subscriber.writer == ContentRelease::Unknown)
        {
            subscriber.writer = previous_writer;
        }
        // A new subscriber would attribute the old release's list to the new one.
        self.lists.clear();
        self.reassign_where(|_, subscriber| matches!(subscriber.stage, Stage::List(_)), Self::assign_stage);
    }

    /// Makes the subscribers' content need a digest, whichever release has serialized it.
    pub(crate) fn require_digest(&mut self) {
        if self.serializer.release.is_none() {
            return;
        }
        self.serializer.digest = None;
        self.lists.clear();
        self.reassign_where(|_, subscriber| matches!(subscriber.stage, Stage::List(_)), Self::assign_stage);
        for subscriber in self.subscribers.values_mut() {
            subscriber.needs_digest = subscriber.reached.is_some();
        }
    }

    /// Requires a digest, since upstream serializes some objects differently within one release. Returns false if that was
    /// done too recently, or the release is unknown.
    pub(crate) fn compare_bytes(&mut self) -> bool {
        if self.now < self.serializer.next_comparison || self.serializer.release.is_none() {
            return false;
        }
        self.serializer.next_comparison = self.now + MIN_COMPARISON_INTERVAL;
        self.require_digest();
        true
    }

    /// The release that serialized the ring's content, if known.
    pub(crate) fn release(&self) -> Option<Release> {
        self.serializer.release
    }

    /// Whether the ring or a subscriber is known to hold objects that another release has serialized.
    pub(crate) fn has_other_release(&self, release: Release) -> bool {
        let writers = self.current_subscribers().filter_map(|subscriber| match subscriber.writer {
            ContentRelease::Release(writer) => Some(writer),
            ContentRelease::Others | ContentRelease::Unknown => None,
        });
        writers.chain(self.serializer.release).any(|writer| writer != release)
    }

    /// The prerequisite for delivering this release's events to the current subscribers.
    pub(crate) fn prerequisite_for(&self, release: Release) -> ReleasePrerequisite {
        let remaining = self.current_subscribers().filter(|subscriber| subscriber.reached > self.expired_at);
        remaining
            .map(|subscriber| self.prerequisite_of(subscriber, release))
            .max_by_key(|prerequisite| *prerequisite as u8)
            .unwrap_or(ReleasePrerequisite::Nothing)
    }

    /// Whether a subscriber needs a digest or a list for the current release.
    pub(super) fn has_release_mismatch(&self) -> bool {
        self.serializer
            .release
            .is_some_and(|release| self.prerequisite_for(release) != ReleasePrerequisite::Nothing)
    }

    fn prerequisite_of(&self, subscriber: &Subscriber, release: Release) -> ReleasePrerequisite {
        let writer = match subscriber.writer {
            ContentRelease::Others => return ReleasePrerequisite::List,
            ContentRelease::Release(writer) => Some(writer),
            ContentRelease::Unknown => self.serializer.release,
        };
        let will_get_digest = || {
            let digest = self.serializer.digest.as_ref().filter(|_| self.serializer.release == Some(release));
            digest.is_some_and(|digest| subscriber.reached <= Some(digest.at()))
        };
        let is_current = !subscriber.needs_digest && writer.is_none_or(|writer| writer == release);
        if is_current || will_get_digest() {
            ReleasePrerequisite::Nothing
        } else {
            ReleasePrerequisite::Digest
        }
    }

    /// The `Written` message, if the subscriber has reached the point where another release takes over.
    pub(super) fn next_release_notice(&self, subscriber: &mut Subscriber) -> Option<Arc<FeedMessage>> {
        let release = self.serializer.release?;
        let reached = subscriber.reached?;
        if matches!(subscriber.stage, Stage::List(ListCursor { seq: 1.., .. }) | Stage::Lagged) {
            return None;
        }
        let digest = match subscriber.writer {
            ContentRelease::Others => return None,
            ContentRelease::Release(writer) if writer == release && !subscriber.needs_digest => return None,
            ContentRelease::Unknown if !subscriber.needs_digest => None,
            ContentRelease::Release(_) | ContentRelease::Unknown => {
                let digest = self.serializer.digest.as_ref();
                Some(digest.filter(|digest| digest.at() == reached)?.clone())
            }
        };
        subscriber.needs_digest = false;
        subscriber.writer = ContentRelease::Release(release);
        Some(Arc::new(FeedMessage::Written(ReleaseAnnouncement { release, digest })))
    }
}
