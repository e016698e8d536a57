//! Schedules a session's flushes: immediately after a quiet period, otherwise after a short coalescing delay,
//! and periodically as a heartbeat. The caller supplies the time.

use std::time::Duration;

use tokio::time::Instant;

/// The minimum interval between flushes. Under load each carries the messages queued in that time; the first
/// after a quiet period is not delayed.
const GATHER: Duration = Duration::from_millis(2);

/// The minimum interval for a frontier that no client is waiting for. A waiting client requests its frontier
/// explicitly, and to the others this adds milliseconds of age. Every node sends frontiers to every proxy, so
/// they are most of the traffic.
const FRONTIERS: Duration = Duration::from_millis(25);

/// The heartbeat interval. Proxies detect a hung node by comparing it with the messages of the others.
const BEAT: Duration = Duration::from_millis(250);

/// The interval at which floors are checked. Proxies use them to choose a replica, and a full window's floor
/// moves with every event.
const FLOORS: Duration = Duration::from_millis(200);

/// The time of a session's last flush, and the urgency of its queued messages.
#[derive(Debug)]
pub(super) struct Pace {
    spoke: Instant,
    looked: Option<Instant>,
    news: News,
}

/// The urgency of a session's queued messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum News {
    /// Nothing is queued.
    None,
    /// A frontier that no client is waiting for.
    Frontier,
    /// A message that a client may be waiting for.
    Awaited,
}

/// The periodic work that is due in a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Looks {
    /// Whether floors are due to be checked.
    pub(super) at_floors: bool,
    /// Whether a heartbeat is due.
    pub(super) is_beat: bool,
}

// === impl Pace ===

impl Pace {
    pub(super) fn new(now: Instant) -> Self {
        Self { spoke: now, looked: None, news: News::None }
    }

    /// Records that a node has queued a message.
    pub(super) fn hear(&mut self, news: News) {
        self.news = self.news.max(news);
    }

    pub(super) fn news(&self) -> News {
        self.news
    }

    /// The deadline for the next flush.
    pub(super) fn due(&self) -> Instant {
        self.spoke
            + match self.news {
                News::None => BEAT,
                News::Frontier => FRONTIERS,
                News::Awaited => GATHER,
            }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.due() <= now
    }

    /// Starts a flush, which takes all queued messages.
    pub(super) fn begin(&mut self, now: Instant) -> Looks {
        self.news = News::None;
        let at_floors = self.looked.is_none_or(|looked| now.duration_since(looked) >= FLOORS);
        if at_floors {
            self.looked = Some(now);
        }
        Looks { at_floors, is_beat: self.is_due(now) }
    }

    /// Records that a flush was sent.
    pub(super) fn spoke(&mut self, now: Instant) {
        self.spoke = now;
    }
}
