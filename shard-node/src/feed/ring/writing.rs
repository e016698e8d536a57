//! Which release of upstream writes what the ring says, and who holds what another one wrote.
//!
//! Nobody is told of a release before it stands where the imprint was taken: what the log says up to there belongs to what is
//! compared. A subscriber whose bytes differ says so by coming again, and then a list is wanted for everybody.

use std::sync::Arc;

use weir_core::message::FeedMessage;
use weir_core::release::{Imprint, Release, Writer, Written};

use super::Ring;
use super::lists::Place;
use super::subscriber::{Stage, Subscriber};

/// Who writes what is said.
#[derive(Debug, Default)]
pub(super) struct Writing {
    release: Option<Release>,
    /// What everything came to when it began to write, for those who held something then.
    imprint: Option<Imprint>,
}

/// What has to come before anything that a release has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lacking {
    /// Nothing.
    Nothing,
    /// An imprint: somebody holds what another release wrote.
    Imprint,
    /// A list: somebody holds what no release that serves writes so.
    List,
}

// === impl Ring ===

impl Ring {
    /// What comes from now on is written by this release, which makes the imprint of what was said before. Without one nobody
    /// holds anything that another release wrote, or a list follows.
    pub fn written_by(&mut self, release: Release, imprint: Option<Imprint>) {
        let before = self.writing.release.replace(release);
        let is_another = before.is_some_and(|before| before != release);
        if imprint.is_some() || is_another {
            self.writing.imprint = imprint;
        }
        if !is_another {
            return;
        }
        let wrote = before.map_or(Writer::Unknown, Writer::Release);
        for subscriber in
            self.subscribers.values_mut().filter(|subscriber| subscriber.writer == Writer::Unknown)
        {
            subscriber.writer = wrote;
        }
        // Whoever came now would take a list of the other release for one of this.
        self.lists.clear();
        self.place_where(|_, subscriber| matches!(subscriber.stage, Stage::List(_)), Self::place);
    }

    /// The release that serialized the ring's content, if known.
    pub(crate) fn release(&self) -> Option<Release> {
        self.writing.release
    }

    /// What is lacking before something may be said that this release has written.
    pub fn lacks_before(&self, release: Release) -> Lacking {
        let stay = self.present().filter(|subscriber| subscriber.reached > self.lost);
        stay.map(|subscriber| self.lacks(subscriber, release))
            .max_by_key(|lacking| *lacking as u8)
            .unwrap_or(Lacking::Nothing)
    }

    /// Whether something is lacking now.
    pub(super) fn is_rewritten(&self) -> bool {
        self.writing.release.is_some_and(|release| self.lacks_before(release) != Lacking::Nothing)
    }

    fn lacks(&self, subscriber: &Subscriber, release: Release) -> Lacking {
        let writer = match subscriber.writer {
            Writer::Others => return Lacking::List,
            Writer::Release(writer) => Some(writer),
            Writer::Unknown => self.writing.release,
        };
        let is_led_there = || {
            let imprint = self.writing.imprint.as_ref().filter(|_| self.writing.release == Some(release));
            imprint.is_some_and(|imprint| subscriber.reached <= Some(imprint.at()))
        };
        if writer.is_none_or(|writer| writer == release) || is_led_there() {
            Lacking::Nothing
        } else {
            Lacking::Imprint
        }
    }

    /// That the subscriber has come to what another release writes, if it has.
    pub(super) fn step_in_writing(&self, subscriber: &mut Subscriber) -> Option<Arc<FeedMessage>> {
        let (release, reached) = (self.writing.release?, subscriber.reached?);
        if matches!(subscriber.stage, Stage::List(Place { seq: 1.., .. }) | Stage::Passed) {
            return None;
        }
        let imprint = match subscriber.writer {
            Writer::Others => return None,
            Writer::Release(writer) if writer == release => return None,
            Writer::Release(_) => {
                let imprint = self.writing.imprint.as_ref();
                Some(imprint.filter(|imprint| imprint.at() == reached)?.clone())
            }
            Writer::Unknown => None,
        };
        subscriber.writer = Writer::Release(release);
        Some(Arc::new(FeedMessage::Written(Written { release, imprint })))
    }
}
