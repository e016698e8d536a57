//! Coverage counters. They show that the runs reach the situations that the explorer is meant to test.

/// How often each situation occurred.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Coverage {
    /// Events released to hubs.
    pub(crate) released: usize,
    /// Released events that share their revision with the one before.
    pub(crate) released_together: usize,
    /// Lists that were read to their end.
    pub(crate) lists: usize,
    /// Lists that no replica could continue.
    pub(crate) lists_broken: usize,
    /// Lists for which two replicas of one shard were read.
    pub(crate) lists_mixed: usize,
    /// Log reads that one replica refused and another served.
    pub(crate) logs_elsewhere: usize,
    /// Registrations that ran out of credit.
    pub(crate) left: usize,
    /// Interests that ended.
    pub(crate) too_old: usize,
    /// Clients that had to relist.
    pub(crate) ended: usize,
    /// Clients that were open and complete at the end.
    pub(crate) complete: usize,
    /// Lists that nodes received from a feed.
    pub(crate) relists: usize,
    /// Nodes that fell behind a feed's ring.
    pub(crate) overruns: usize,
    /// Backfills for nodes behind a feed's ring.
    pub(crate) backfills: usize,
    /// Backfills that got 410.
    pub(crate) backfills_expired: usize,
    /// Lists for late subscribers.
    pub(crate) late_lists: usize,
    /// Feeds that started with a watch from a node's position.
    pub(crate) begun_with_log: usize,
    /// Feeds that learned of a new history from a subscriber.
    pub(crate) history_from_subscriber: usize,
    /// Nodes that switched feeds.
    pub(crate) changed_feed: usize,
    /// Clients that fell behind their hub.
    pub(crate) behind_hub: usize,
    /// Clients that rejoined their hub.
    pub(crate) rejoined_hub: usize,
    /// Restores of upstream.
    pub(crate) restored: usize,
    /// Sessions that broke.
    pub(crate) broken: usize,
    /// Sessions that replaced one before the proxy noticed its loss.
    pub(crate) unnoticed: usize,
    /// Nodes that crashed with content.
    pub(crate) crashed: usize,
    /// Nodes that crashed with a log request in flight.
    pub(crate) crashed_filling: usize,
    /// Failovers of a shard to another node.
    pub(crate) moved: usize,
    /// Failovers with buffered events of the old node.
    pub(crate) moved_holding: usize,
    /// Ranges that moved to a node behind the proxy's frontier.
    pub(crate) moved_to_lagging: usize,
    /// Ranges that moved to another node after `TooOld`.
    pub(crate) moved_by_too_old: usize,
    /// Checks that found interests waiting for an unavailable shard.
    pub(crate) waited: usize,
    /// Nodes with registrations that a proxy was told to avoid.
    pub(crate) avoided: usize,
    /// Registrations that a node refused with `NotMine`.
    pub(crate) denied: usize,
    /// Nodes that listed past what a replica's log still covered.
    pub(crate) relisted_alone: usize,
    /// Log requests that failed with their connection.
    pub(crate) log_requests_lost: usize,
    /// Nodes that got their content from a replica.
    pub(crate) copied: usize,
    /// Copies that restarted because the donor's window had moved.
    pub(crate) copies_restarted: usize,
    /// Statements that a local replica read passively.
    pub(crate) local_statements: usize,
    /// Ranges that moved to a local replica from a working node.
    pub(crate) moved_to_local: usize,
    /// Stores of a local replica that were dropped while ranges followed them.
    pub(crate) local_dropped: usize,
    /// Stores of a local replica that their feed could not continue.
    pub(crate) local_behind: usize,
    /// Consistent lists that were proved.
    pub(crate) proofs: usize,
    /// Proofs that gave up or timed out.
    pub(crate) proofs_failed: usize,
}

type Count = (&'static str, fn(&mut Coverage) -> &mut usize);

/// All counters, by name.
const COUNTS: [Count; 42] = [
    ("released_together", |coverage| &mut coverage.released_together),
    ("released", |coverage| &mut coverage.released),
    ("lists", |coverage| &mut coverage.lists),
    ("lists_broken", |coverage| &mut coverage.lists_broken),
    ("lists_mixed", |coverage| &mut coverage.lists_mixed),
    ("logs_elsewhere", |coverage| &mut coverage.logs_elsewhere),
    ("left", |coverage| &mut coverage.left),
    ("too_old", |coverage| &mut coverage.too_old),
    ("ended", |coverage| &mut coverage.ended),
    ("complete", |coverage| &mut coverage.complete),
    ("relists", |coverage| &mut coverage.relists),
    ("overruns", |coverage| &mut coverage.overruns),
    ("backfills", |coverage| &mut coverage.backfills),
    ("backfills_expired", |coverage| &mut coverage.backfills_expired),
    ("late_lists", |coverage| &mut coverage.late_lists),
    ("begun_with_log", |coverage| &mut coverage.begun_with_log),
    ("history_from_subscriber", |coverage| &mut coverage.history_from_subscriber),
    ("changed_feed", |coverage| &mut coverage.changed_feed),
    ("behind_hub", |coverage| &mut coverage.behind_hub),
    ("rejoined_hub", |coverage| &mut coverage.rejoined_hub),
    ("restored", |coverage| &mut coverage.restored),
    ("broken", |coverage| &mut coverage.broken),
    ("unnoticed", |coverage| &mut coverage.unnoticed),
    ("crashed", |coverage| &mut coverage.crashed),
    ("crashed_filling", |coverage| &mut coverage.crashed_filling),
    ("moved", |coverage| &mut coverage.moved),
    ("moved_holding", |coverage| &mut coverage.moved_holding),
    ("moved_to_lagging", |coverage| &mut coverage.moved_to_lagging),
    ("moved_by_too_old", |coverage| &mut coverage.moved_by_too_old),
    ("waited", |coverage| &mut coverage.waited),
    ("avoided", |coverage| &mut coverage.avoided),
    ("denied", |coverage| &mut coverage.denied),
    ("relisted_alone", |coverage| &mut coverage.relisted_alone),
    ("log_requests_lost", |coverage| &mut coverage.log_requests_lost),
    ("copied", |coverage| &mut coverage.copied),
    ("copies_restarted", |coverage| &mut coverage.copies_restarted),
    ("local_statements", |coverage| &mut coverage.local_statements),
    ("moved_to_local", |coverage| &mut coverage.moved_to_local),
    ("local_dropped", |coverage| &mut coverage.local_dropped),
    ("local_behind", |coverage| &mut coverage.local_behind),
    ("proofs", |coverage| &mut coverage.proofs),
    ("proofs_failed", |coverage| &mut coverage.proofs_failed),
];

impl Coverage {
    pub(crate) fn add(&mut self, mut other: Self) {
        for (_, count) in COUNTS {
            *count(self) += *count(&mut other);
        }
    }

    /// Asserts that every situation occurred at least `min` times.
    pub(crate) fn assert_everything(mut self, min: usize) {
        for (name, count) in COUNTS {
            let times = *count(&mut self);
            assert!(times >= min, "{name} occurred only {times} times: {self:#?}");
        }
    }
}
