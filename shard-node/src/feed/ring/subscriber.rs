//! The ring's state for one subscriber: its position and its stage.

use std::time::Duration;

use weir_core::release::ContentRelease;
use weir_core::{History, ResourceVersion};

use super::lists::ListCursor;

/// Identifies a subscriber of one feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SubscriberId(pub u64);

/// The position from which a subscriber subscribes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResumePosition {
    /// The newest history that it knows of.
    pub history: History,
    /// It has everything of that history up to here; `None` if it has nothing.
    pub after: Option<ResourceVersion>,
    /// The apiserver release that serialized its content.
    pub writer: ContentRelease,
}

/// The delivery state of a subscriber.
#[derive(Clone, Copy, Debug)]
pub(super) struct Subscriber {
    pub(super) history: History,
    /// The revision up to which it has been sent everything; `None` if it is empty.
    pub(super) reached: Option<ResourceVersion>,
    /// The release that serialized its content, as it reported or was last notified.
    pub(super) writer: ContentRelease,
    /// Whether its content has to be compared with a digest even if the release is the same.
    pub(super) needs_digest: bool,
    pub(super) stage: Stage,
    /// False while it still has to be sent `Restored`.
    pub(super) knows_history: bool,
    /// The time since which it has left a list chunk or backfill statement unread.
    pub(super) stalled_since: Option<Duration>,
}

/// The source that a subscriber reads or waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The main watch's log, after `reached`.
    Log,
    /// A backfill from `reached` up to the main watch, which may still have to be started.
    Backfill,
    /// A list that has not started.
    NextList,
    /// A list. Until its first chunk, the subscriber reads any log that remains.
    List(ListCursor),
    /// None: the subscriber fell behind and has to resubscribe.
    Lagged,
}

impl ResumePosition {
    /// A subscriber without content.
    pub const fn nothing(history: History) -> Self {
        Self { history, after: None, writer: ContentRelease::Unknown }
    }

    /// A subscriber that has everything up to `after`.
    pub const fn at(history: History, after: ResourceVersion) -> Self {
        Self { history, after: Some(after), writer: ContentRelease::Unknown }
    }
}
