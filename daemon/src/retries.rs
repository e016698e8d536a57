//! Shows the operations that keep failing: in `weir status`, in `weir_retry_seconds` and in the log.
//!
//! A streak ends when its failures stop, so an operation that works for a moment between failures shows too. A success
//! only marks the streak as recovered, which tells a past fault from a present one. Like the log, the table belongs to
//! the process.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::{self, Display};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tracing::warn;

/// The time without a failure that ends a streak. It covers a backoff of a minute and a slow attempt.
const QUIET_PERIOD: Duration = Duration::from_secs(120);
/// A streak is logged when it has lasted this long, and again whenever its duration has doubled.
const FIRST_WARNING: Duration = Duration::from_secs(60);
/// The streaks of one operation, at about 200 bytes each. Further ones are not recorded.
const MAX_SUBJECTS: usize = 64;

static STREAKS: Mutex<Streaks> = Mutex::new(Streaks(BTreeMap::new()));

/// An operation that is retried without a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Retried {
    /// Accepting connections.
    Accept,
    /// Reaching an apiserver instance.
    Apiserver,
    /// Writing to an audit sink.
    Audit,
    /// Reading or probing an input of the local authorizer.
    Authorization,
    /// Reloading certificate files.
    Certificates,
    /// Comparing a mirror with upstream, or rebuilding one that differs.
    Comparison,
    /// Reloading weir's own credentials.
    Credentials,
    /// Resolving the apiserver or the shard nodes.
    Dns,
    /// A feed's requests, or a subscription to it.
    Feed,
    /// Copying and following a local replica.
    LocalReplica,
    /// Starting a mirror.
    MirrorStart,
    /// Reading the state of the webhook, or applying the fallback of routed pods.
    Routing,
    /// Reaching a shard node.
    ShardNode,
}

/// The recent failures of an operation on one subject.
#[derive(Clone, Copy, Debug)]
pub struct Streak {
    /// Their number.
    pub failures: u64,
    /// The time from the first to the last.
    pub duration: Duration,
    /// The time of the last.
    pub last: Instant,
    /// Whether the operation has succeeded since the last.
    pub has_recovered: bool,
    ends: Instant,
    warn_after: Duration,
}

struct Streaks(BTreeMap<Retried, BTreeMap<String, Streak>>);

/// Collects `weir_retry_seconds`.
#[derive(Debug)]
pub(crate) struct RetryMetrics;

impl Retried {
    /// Each operation with its name.
    pub const ALL: [(Self, &str); 13] = [
        (Self::Accept, "accept"),
        (Self::Apiserver, "apiserver"),
        (Self::Audit, "audit"),
        (Self::Authorization, "authorization"),
        (Self::Certificates, "certificates"),
        (Self::Comparison, "comparison"),
        (Self::Credentials, "credentials"),
        (Self::Dns, "dns"),
        (Self::Feed, "feed"),
        (Self::LocalReplica, "local replica"),
        (Self::MirrorStart, "mirror start"),
        (Self::Routing, "routing"),
        (Self::ShardNode, "shard node"),
    ];

    /// Records a failure. Every peer of the admin port can read `subject`, so no client may choose it. An error can
    /// quote an object, and goes only to the log.
    pub fn failed(self, subject: impl Display, error: &(dyn Error + 'static)) {
        self.failed_with_delay(subject, error, Duration::ZERO);
    }

    /// Like [`Self::failed`], where the next failure may be up to `delay` later than usual.
    pub fn failed_with_delay(self, subject: impl Display, error: &(dyn Error + 'static), delay: Duration) {
        let lasted = STREAKS.lock().record(self, subject.to_string(), delay, Instant::now());
        if let Some(lasted) = lasted {
            warn!(operation = ?self, %subject, seconds = lasted.as_secs(), error, "an operation keeps failing");
        }
    }

    /// Records a success.
    pub fn succeeded(self, subject: impl Display) {
        STREAKS.lock().recover(self, subject, Instant::now());
    }

    /// The current streaks, by subject.
    pub fn streaks(self) -> BTreeMap<String, Streak> {
        STREAKS.lock().of(self, Instant::now()).clone()
    }
}

impl Streak {
    /// Whether the log has a warning with an error of this streak.
    pub fn is_logged(&self) -> bool {
        self.duration >= FIRST_WARNING
    }
}

impl Streaks {
    fn of(&mut self, operation: Retried, now: Instant) -> &mut BTreeMap<String, Streak> {
        let streaks = self.0.entry(operation).or_default();
        streaks.retain(|_, streak| now < streak.ends);
        streaks
    }

    fn recover(&mut self, operation: Retried, subject: impl Display, now: Instant) {
        let streaks = self.of(operation, now);
        // Nearly every success follows another one, and need not format its subject.
        if !streaks.is_empty()
            && let Some(streak) = streaks.get_mut(&subject.to_string())
        {
            streak.has_recovered = true;
        }
    }

    /// Returns the streak's duration if a warning is due.
    fn record(
        &mut self,
        operation: Retried,
        subject: String,
        delay: Duration,
        now: Instant,
    ) -> Option<Duration> {
        let streaks = self.of(operation, now);
        if streaks.len() >= MAX_SUBJECTS && !streaks.contains_key(&subject) {
            return None;
        }
        let new = Streak {
            failures: 0,
            duration: Duration::ZERO,
            last: now,
            has_recovered: false,
            ends: now,
            warn_after: FIRST_WARNING,
        };
        let streak = streaks.entry(subject).or_insert(new);
        streak.failures += 1;
        streak.has_recovered = false;
        streak.duration += now - std::mem::replace(&mut streak.last, now);
        streak.ends = streak.ends.max(now + delay + QUIET_PERIOD);
        (streak.duration >= streak.warn_after).then(|| {
            streak.warn_after = 2 * streak.duration;
            streak.duration
        })
    }
}

impl Collector for RetryMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let help = "Longest time for which an operation has kept failing, or 0";
        let mut family = encoder.encode_descriptor("retry_seconds", help, None, MetricType::Gauge)?;
        for (operation, name) in Retried::ALL {
            let longest =
                operation.streaks().values().map(|streak| streak.duration).max().unwrap_or_default();
            family.encode_family(&[("operation", name)])?.encode_gauge(&longest.as_secs_f64())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_streak_is_logged_at_doubling_intervals_and_ends_when_its_failures_stop() {
        let mut streaks = Streaks(BTreeMap::new());
        let start = Instant::now();
        let mut fail =
            |minute: u32, delay| streaks.record(Retried::Feed, "pods".into(), delay, start + minute * MINUTE);
        let warnings: Vec<_> = (0..10).filter(|minute| fail(*minute, Duration::ZERO).is_some()).collect();
        assert_eq!(warnings, [1, 2, 4, 8]);
        assert_eq!(fail(20, 5 * MINUTE), None, "a new streak");
        assert_eq!(fail(26, Duration::ZERO), Some(6 * MINUTE), "it outlasts the delay");
        assert!(streaks.of(Retried::Feed, start + 28 * MINUTE).is_empty());
    }

    #[test]
    fn a_success_marks_its_own_streak_until_the_next_failure() {
        let mut streaks = Streaks(BTreeMap::new());
        let now = Instant::now();
        for subject in ["nodes", "pods"] {
            streaks.record(Retried::Feed, subject.into(), Duration::ZERO, now);
        }
        streaks.recover(Retried::Dns, "nodes", now);
        streaks.recover(Retried::Feed, "pods", now);
        let feeds = streaks.of(Retried::Feed, now);
        assert_eq!((feeds["nodes"].has_recovered, feeds["pods"].has_recovered), (false, true));

        streaks.record(Retried::Feed, "pods".into(), Duration::ZERO, now + MINUTE);
        let pods = streaks.of(Retried::Feed, now + MINUTE)["pods"];
        assert_eq!((pods.has_recovered, pods.failures, pods.duration), (false, 2, MINUTE));
    }

    #[test]
    fn a_streak_counts_as_logged_from_its_first_warning() {
        let mut streaks = Streaks(BTreeMap::new());
        let start = Instant::now();
        let mut has_warned = false;
        for now in (0..20).map(|step| start + step * MINUTE / 6) {
            has_warned |= streaks.record(Retried::Feed, "pods".into(), Duration::ZERO, now).is_some();
            assert_eq!(streaks.of(Retried::Feed, now)["pods"].is_logged(), has_warned);
        }
        assert!(has_warned);
    }

    #[test]
    fn the_subjects_of_each_operation_are_bounded() {
        let mut streaks = Streaks(BTreeMap::new());
        let now = Instant::now();
        for operation in [Retried::Feed, Retried::Dns] {
            for subject in (0..2 * MAX_SUBJECTS).chain([0]) {
                streaks.record(operation, subject.to_string(), Duration::ZERO, now);
            }
            let kept = streaks.of(operation, now);
            assert_eq!((kept.len(), kept["0"].failures), (MAX_SUBJECTS, 2));
        }
    }
}
