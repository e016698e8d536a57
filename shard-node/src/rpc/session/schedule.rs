//! Schedules a session's flushes: immediately after a quiet period, otherwise after a short coalescing delay,
//! and periodically as a heartbeat. The caller supplies the time.

use std::time::Duration;

use tokio::time::Instant;
use weir_daemon::aligned_start;

/// The minimum interval between flushes. Under load each carries the messages queued in that time; the first
/// after a quiet period is not delayed.
const MIN_FLUSH_INTERVAL: Duration = Duration::from_millis(2);

/// The minimum interval for a frontier that no client is waiting for. A waiting client requests its frontier
/// explicitly, and to the others this adds milliseconds of age. Every node sends frontiers to every proxy, so
/// they are most of the traffic.
const FRONTIER_INTERVAL: Duration = Duration::from_millis(25);

/// The heartbeat interval. Proxies detect a hung node by comparing it with the messages of the others.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(250);

/// The interval at which floors are checked. Proxies use them to choose a replica, and a full window's floor
/// moves with every event.
const FLOOR_INTERVAL: Duration = Duration::from_millis(200);

/// The time of a session's last flush, and the urgency of its queued messages.
#[derive(Debug)]
pub(super) struct FlushSchedule {
    last_flush: Instant,
    /// The time from the last flush to the next heartbeat.
    heartbeat_delay: Duration,
    /// Heartbeats that follow one another are whole intervals after this time, like the process's other timers.
    origin: Instant,
    last_floor_check: Option<Instant>,
    urgency: Urgency,
}

/// The urgency of a session's queued messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// Nothing is queued.
    None,
    /// A frontier that no client is waiting for.
    Frontier,
    /// A message that a client may be waiting for.
    Awaited,
}

/// The periodic work that is due in a flush.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PeriodicWork {
    /// Whether floors are due to be checked.
    pub(super) check_floors: bool,
    /// Whether a heartbeat is due.
    pub(super) is_heartbeat: bool,
}

impl FlushSchedule {
    pub(super) fn new(now: Instant) -> Self {
        Self {
            last_flush: now,
            heartbeat_delay: HEARTBEAT_INTERVAL,
            origin: aligned_start(HEARTBEAT_INTERVAL),
            last_floor_check: None,
            urgency: Urgency::None,
        }
    }

    /// Records that a shard has queued a message.
    pub(super) fn on_queued(&mut self, urgency: Urgency) {
        self.urgency = self.urgency.max(urgency);
    }

    pub(super) fn urgency(&self) -> Urgency {
        self.urgency
    }

    /// The deadline for the next flush.
    pub(super) fn deadline(&self) -> Instant {
        self.last_flush
            + match self.urgency {
                Urgency::None => self.heartbeat_delay,
                Urgency::Frontier => FRONTIER_INTERVAL,
                Urgency::Awaited => MIN_FLUSH_INTERVAL,
            }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.deadline() <= now
    }

    /// Starts a flush, which takes all queued messages.
    pub(super) fn start_flush(&mut self, now: Instant) -> PeriodicWork {
        self.urgency = Urgency::None;
        let check_floors = self
            .last_floor_check
            .is_none_or(|last_floor_check| now.duration_since(last_floor_check) >= FLOOR_INTERVAL);
        if check_floors {
            self.last_floor_check = Some(now);
        }
        PeriodicWork { check_floors, is_heartbeat: self.is_due(now) }
    }

    /// Records that a flush was sent.
    pub(super) fn on_flushed(&mut self, now: Instant) {
        let is_idle = now >= self.last_flush + self.heartbeat_delay;
        let excess = (now - self.origin).subsec_nanos() % HEARTBEAT_INTERVAL.subsec_nanos();
        self.heartbeat_delay =
            HEARTBEAT_INTERVAL - Duration::from_nanos(if is_idle { excess.into() } else { 0 });
        self.last_flush = now;
    }
}
