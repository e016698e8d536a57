//! Decides from feed reports whether a mirror is stale.

use std::time::Duration;

use weir_core::mirror::Health;
use weir_core::{History, ResourceVersion};
use weir_proto::liveness::{FeedPhase, FeedReport};

/// A mirror is stale after this long without a working watch, counted while the apiserver responds.
pub(crate) const STALE_TIMEOUT: Duration = Duration::from_secs(10);
/// Replaces [`STALE_TIMEOUT`] while the mirror loads or a feed is about to have a working watch. With the
/// delay of reports, clients' watches end within 15 s.
const MAX_STALE_TIMEOUT: Duration = Duration::from_secs(13);
/// A stale mirror serves again below this age. The gap to [`STALE_TIMEOUT`] keeps a lagging mirror from
/// flapping.
const RECOVERY_AGE: Duration = Duration::from_secs(5);
/// How long a shard may have no node: enough to reconnect, and short enough for watches to end within 10 s.
const MISSING_SHARD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a subscriber stays with a failing feed. The next feed's watch then works before
/// [`MAX_STALE_TIMEOUT`].
const FAILING_FEED_TIMEOUT: Duration = Duration::from_secs(4);
/// The age that a healthy mirror can have, because reports and frontiers are sent periodically.
const NORMAL_AGE: Duration = Duration::from_secs(2);
/// Replaces [`NORMAL_AGE`] while the feed renews its watch, which takes 5 s to work on a quiet resource.
const RENEWAL_AGE: Duration = Duration::from_secs(7);
/// The maximum that one observation counts toward staleness. A process that was paused has to observe before
/// it decides.
const MAX_STEP: Duration = Duration::from_secs(1);

// A node tries another feed before its mirror is stale, and a lagging mirror does not flap.
const _: () = assert!(FAILING_FEED_TIMEOUT.as_millis() < STALE_TIMEOUT.as_millis());
const _: () = assert!(RECOVERY_AGE.as_millis() < STALE_TIMEOUT.as_millis());
const _: () = assert!(STALE_TIMEOUT.as_millis() < MAX_STALE_TIMEOUT.as_millis());

/// The state of a mirror's content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Content {
    /// Some shard has no node.
    MissingShard,
    /// Some shard waits for a list.
    Empty,
    /// Every shard has reached this position.
    At(History, ResourceVersion),
}

/// The state of a mirror and its feeds at one moment.
#[derive(Clone, Copy, Debug)]
pub struct Observation<'a> {
    /// The state of the mirror's content.
    pub content: Content,
    /// The reports of its feeds, with `since_working` as of this moment.
    pub feeds: &'a [FeedReport],
    /// Whether the apiserver responds to other requests; `None` if that is not known.
    pub upstream_responds: Option<bool>,
}

/// The liveness rule for one mirror.
#[derive(Debug, Default)]
pub struct Liveness {
    /// The time since the mirror was last known to be current, loaded, or first observed.
    age: Duration,
    /// The part of `age` in which the apiserver responded. It runs backward while the apiserver does not, so
    /// feeds get their full time after an outage, while a single lost probe costs little.
    overdue: Duration,
    missing_for: Duration,
    /// Reported positions that the mirror has not reached: one per feed and observation, for
    /// [`STALE_TIMEOUT`] at most.
    pending: Vec<Checkpoint>,
    /// The furthest position that the mirror has had.
    position: Option<(History, ResourceVersion)>,
    /// The time since it moved there; `None` if it was there when it was first observed.
    since_advance: Option<Duration>,
    was_confirmed: bool,
    was_loaded: bool,
    is_stale: bool,
    /// The last error of a feed while the mirror was aging.
    error: Option<String>,
}

/// A position at which a feed had a working watch `age` ago.
#[derive(Clone, Copy, Debug)]
struct Checkpoint {
    age: Duration,
    history: History,
    position: ResourceVersion,
}

impl Liveness {
    /// Applies the rule. `elapsed` is the time since the previous call; call it several times a second.
    pub fn observe(&mut self, elapsed: Duration, observation: &Observation<'_>) -> Health {
        // A mirror's age excludes the wait for its first list.
        if !self.was_loaded && !self.is_stale && observation.may_be_first_list() {
            self.age = Duration::ZERO;
        }
        self.pass_time(elapsed, observation);
        self.confirm(observation);
        self.overdue = self.overdue.min(self.age).min(MAX_STALE_TIMEOUT);
        let error = observation.feeds.iter().find_map(|feed| feed.error.clone());
        self.error = error.or(self.error.take().filter(|_| self.age >= NORMAL_AGE));
        self.is_stale = self.missing_for >= MISSING_SHARD_TIMEOUT
            || if self.is_stale { !self.may_serve_again(observation) } else { self.has_expired(observation) };
        self.record_position(elapsed, observation.content);
        self.health(observation)
    }

    /// Applies the rule to the one feed that a subscriber follows. Returns whether the subscriber should try
    /// another.
    pub fn should_leave(
        &mut self,
        elapsed: Duration,
        feed: &FeedReport,
        upstream_responds: Option<bool>,
    ) -> bool {
        let observation = Observation {
            content: Content::At(feed.history, feed.position.unwrap_or_default()),
            feeds: std::slice::from_ref(feed),
            upstream_responds,
        };
        self.observe(elapsed, &observation);
        let limit = match feed.phase {
            // Another feed would have to start the same list again.
            FeedPhase::Working | FeedPhase::Listing => return false,
            FeedPhase::Failing => FAILING_FEED_TIMEOUT,
            FeedPhase::Connecting | FeedPhase::Opening => STALE_TIMEOUT,
        };
        upstream_responds == Some(true) && self.overdue >= limit
    }

    /// The time since the mirror was last known to be current, loaded, or first observed.
    pub fn age(&self) -> Duration {
        self.age
    }

    /// Whether the next observation has to say if the apiserver responds. A healthy mirror causes no probes.
    pub fn needs_probe(&self) -> bool {
        self.age >= if self.error.is_some() { NORMAL_AGE } else { RENEWAL_AGE }
    }

    /// Why the mirror is not confirmed, for the log.
    pub fn cause(&self, observation: &Observation<'_>) -> &str {
        if observation.content == Content::MissingShard {
            "no node holds one of its shards"
        } else if observation.has_feed(FeedPhase::Working) {
            "a feed works, but its events do not reach this process"
        } else if let Some(error) = &self.error {
            error
        } else if observation.has_feed(FeedPhase::Listing) {
            "the feed is listing"
        } else if observation.feeds.is_empty() {
            "no shard node reports a feed"
        } else {
            "the apiserver does not respond to the feed, or ends its watches at once"
        }
    }

    fn health(&self, observation: &Observation<'_>) -> Health {
        if self.is_stale {
            return Health::Stale;
        }
        // A mirror that has just been listed is not old, although its watch does not count as working yet.
        let age = self.age.min(self.since_advance.unwrap_or(Duration::MAX));
        let limit = if observation.upstream_responds == Some(false) { NORMAL_AGE } else { STALE_TIMEOUT };
        match self.position {
            Some(position) if age >= limit => Health::Outdated { age, position },
            Some(_) | None => Health::Live,
        }
    }

    fn record_position(&mut self, elapsed: Duration, content: Content) {
        self.since_advance = self.since_advance.map(|since| since + elapsed);
        let Content::At(history, frontier) = content else { return };
        let position = (history, frontier);
        if self.position.is_some_and(|before| position > before) {
            self.since_advance = Some(Duration::ZERO);
        }
        self.position = self.position.max(Some(position));
    }

    fn pass_time(&mut self, elapsed: Duration, observation: &Observation<'_>) {
        self.age = self.age.saturating_add(elapsed);
        self.pending.iter_mut().for_each(|checkpoint| checkpoint.age += elapsed);
        let step = elapsed.min(MAX_STEP);
        self.overdue = match observation.upstream_responds {
            Some(false) => self.overdue.saturating_sub(step),
            Some(true) | None => self.overdue + step,
        };
        self.missing_for = match observation.content {
            Content::MissingShard => self.missing_for + step,
            Content::Empty | Content::At(..) => Duration::ZERO,
        };
    }

    /// Lowers the age to that of the newest checkpoint that the mirror has reached.
    fn confirm(&mut self, observation: &Observation<'_>) {
        let has_content = matches!(observation.content, Content::At(..));
        self.was_loaded |= has_content;
        self.pending.extend(observation.feeds.iter().filter_map(Checkpoint::of));
        let reached = self.pending.iter().filter(|checkpoint| checkpoint.is_reached_by(observation.content));
        if let Some(age) = reached.map(|checkpoint| checkpoint.age).min() {
            // A proxy that starts may find a mirror that has been aging on the nodes for long.
            if !std::mem::replace(&mut self.was_confirmed, true) {
                self.age = age;
                self.overdue = age;
            }
            self.age = self.age.min(age);
        }
        // The first list may take any time, as long as pages arrive and it has not failed.
        let is_listing = |feed: &FeedReport| feed.phase == FeedPhase::Listing && feed.error.is_none();
        if !self.was_loaded && observation.feeds.iter().any(is_listing) {
            self.age = Duration::ZERO;
        }
        let useful_below = self.age.min(STALE_TIMEOUT);
        self.pending.retain(|checkpoint| checkpoint.age < useful_below);
    }

    fn has_expired(&self, observation: &Observation<'_>) -> bool {
        let limit = if !self.was_loaded && self.error.is_some() {
            // The first list has failed, and watches are waiting for it.
            NORMAL_AGE
        } else if !self.was_loaded
            || observation.has_feed(FeedPhase::Opening)
            || observation.has_feed(FeedPhase::Listing)
        {
            MAX_STALE_TIMEOUT
        } else {
            STALE_TIMEOUT
        };
        observation.upstream_responds == Some(true) && self.overdue >= limit
    }

    fn may_serve_again(&self, observation: &Observation<'_>) -> bool {
        let is_cut_off = observation.upstream_responds == Some(false) && self.overdue < STALE_TIMEOUT;
        matches!(observation.content, Content::At(..)) && (self.age < RECOVERY_AGE || is_cut_off)
    }
}

impl Observation<'_> {
    /// Whether there is content, and no feed has watched or failed. A short list can arrive before its report.
    fn may_be_first_list(&self) -> bool {
        matches!(self.content, Content::At(..))
            && self.feeds.iter().all(|feed| feed.since_working.is_none() && feed.error.is_none())
    }

    fn has_feed(&self, phase: FeedPhase) -> bool {
        self.feeds.iter().any(|feed| feed.phase == phase)
    }
}

impl Checkpoint {
    fn of(feed: &FeedReport) -> Option<Self> {
        Some(Self { age: feed.since_working?, history: feed.history, position: feed.position? })
    }

    fn is_reached_by(&self, content: Content) -> bool {
        matches!(content, Content::At(history, frontier) if history == self.history && frontier >= self.position)
    }
}

#[cfg(test)]
mod tests;
