//! The rule that chooses among feeds: a node leaves its feed when other nodes show that it could be served better.
//!
//! The evidence is the position of the other stores, including that on the feed's own node, which needs no link. A
//! feed that is slow for its own store too is kept, so a lack of CPU on all nodes moves nothing. A new feed costs
//! the apiserver a list, so `backoff` limits the moves. A feed without a working watch is found by the
//! [liveness rule](crate::liveness), which proxies apply as well.
//!
//! A node hangs if it leaves a poll unanswered while half of the other nodes respond. A store is ahead if it
//! has reached a higher revision of the same mirror. The rule depends on whether the feed still sends
//! messages:
//!
//! * A node leaves a silent feed if the feed's node hangs, or if another store stays ahead.
//! * A node leaves a feed that still sends if the feed's node keeps hanging, or if all replicas of this
//!   node's shard stay behind another store, as when the feed's link is too slow for the events.
//! * A node that lags alone among several followers, or whose replica keeps up, starts no new feed. It only
//!   moves to another running feed that is ahead.
//!
//! The rule compares nodes, because a fixed timeout that is short enough for a quick failover would also fire
//! on a machine that is merely busy. While no store is ahead, a node stays with a feed whose list is slow,
//! since the next feed would begin that list again. The rule cannot detect a feed that receives events too
//! slowly from the apiserver, since no store is ahead of that feed.

use std::time::Duration;

use weir_core::{History, ResourceVersion, SlotSet, SourceId};
use weir_daemon::Lag;
use weir_peer::members::NodeAddress;

use super::FollowTimeouts;
use crate::peers::PeerStore;

/// The interval at which a follower applies the rule.
pub(super) const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The checks for which a store may trail another before all nodes are polled.
const UNREMARKABLE_LAG: u32 = 2;

type Position = (History, ResourceVersion);

/// A follower's view at one check.
#[derive(Clone, Copy, Debug)]
pub(super) struct FeedView<'a> {
    pub(super) feed: &'a NodeAddress,
    /// Whether the feed's node leaves polls unanswered while half of the others respond.
    pub(super) is_hanging: bool,
    /// The time since the feed's last message.
    pub(super) silence: Duration,
    /// Whether a lag is not the feed's fault, as during a list or while this process is overloaded.
    pub(super) ignores_lag: bool,
    /// Whether the node has just decided for this feed, and leaves only if it is lost.
    pub(super) is_staying: bool,
    pub(super) slots: SlotSet,
    /// The store's position. The revision is zero while it is empty.
    pub(super) position: Position,
    pub(super) source: Option<SourceId>,
    pub(super) others: &'a [PeerStore],
}

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    Stay,
    /// The store trails another, and it takes polls of all nodes to tell why.
    PollAll,
    Leave(FeedFault),
}

/// The evidence against a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FeedFault {
    /// It is silent, and its node does not respond while others do.
    Hanging,
    /// It is silent while another store is ahead.
    Silent,
    /// It sends too slowly for several nodes, among them all replicas of this shard, or its link has no room for a poll.
    Slow,
    /// It sends too slowly for this node, and a store that follows another feed is ahead. No client waits, so this
    /// starts no feed.
    Outpaced,
}

/// The rule's state for one subscription.
#[derive(Debug)]
pub(super) struct FeedRule {
    timeouts: FollowTimeouts,
    hanging_checks: u32,
    lag_while_silent: Lag<Position>,
    lag: Lag<Position>,
}

impl FeedRule {
    pub(super) fn new(timeouts: FollowTimeouts) -> Self {
        Self { timeouts, hanging_checks: 0, lag_while_silent: Lag::default(), lag: Lag::default() }
    }

    /// Applies the rule. Call it once in each [`CHECK_INTERVAL`].
    pub(super) fn check(&mut self, view: &FeedView<'_>) -> Verdict {
        let FollowTimeouts { silent, behind, first_choice, .. } = self.timeouts;
        let is_silent = view.silence >= silent;
        let is_long = |checks: u32| CHECK_INTERVAL * checks >= silent.saturating_add(behind);
        if view.is_hanging && is_silent {
            return Verdict::Leave(FeedFault::Hanging);
        }
        if view.is_staying {
            *self = Self::new(self.timeouts);
            return Verdict::Stay;
        }
        self.hanging_checks = if view.is_hanging { self.hanging_checks + 1 } else { 0 };
        if view.is_hanging && is_long(self.hanging_checks) && !view.ignores_lag {
            return Verdict::Leave(FeedFault::Slow);
        }

        let own = view.position;
        let furthest = view.others.iter().map(|store| store.position).fold(own, Ord::max);
        let silent_checks = self.lag_while_silent.step(own, if is_silent { furthest } else { own });
        // A node that awaits its first list allows as much time as it did for the feed to appear.
        let timeout = if own.1.is_zero() { first_choice } else { behind };
        if silent_checks > 0 && CHECK_INTERVAL * silent_checks >= timeout {
            return Verdict::Leave(FeedFault::Silent);
        }

        let checks = self.lag.step(own, if view.ignores_lag { own } else { furthest });
        if let Some(fault) =
            self.lag.target().filter(|_| is_long(checks)).and_then(|target| view.fault_behind(target))
        {
            return Verdict::Leave(fault);
        }
        if checks >= UNREMARKABLE_LAG || furthest > own && view.silence >= CHECK_INTERVAL {
            return Verdict::PollAll;
        }
        Verdict::Stay
    }
}

impl FeedView<'_> {
    /// The feed's fault in this store's failure to reach `target`. `None` if it serves the others well.
    fn fault_behind(&self, target: Position) -> Option<FeedFault> {
        let followers = self.others.iter().filter(|store| store.node != *self.feed && !store.is_hanging);
        let (ahead, behind): (Vec<_>, Vec<_>) = followers.partition(|store| store.position >= target);
        let is_alone = behind.is_empty() && !ahead.is_empty();
        if !is_alone && !ahead.iter().any(|store| store.slots.covers(&self.slots)) {
            return Some(FeedFault::Slow);
        }
        ahead.iter().any(|store| Some(store.source) != self.source).then_some(FeedFault::Outpaced)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Four shards with two replicas, whose stores advance by `rates` in each check. Node 0 runs the feed, and node 1,
    /// whose replica is node 5, applies the rule. A follower at rate 0 hangs. Returns the first fault and its check.
    fn first_fault(rates: [u64; 8], change: impl Fn(&mut FeedView<'_>)) -> Option<(FeedFault, u64)> {
        let mut rule = FeedRule::new(FollowTimeouts::default());
        (0..200).find_map(|check| {
            let store = |node: usize| PeerStore {
                node: format!("127.0.0.1:{}", node + 1).parse().unwrap(),
                slots: SlotSet::of_shard(node % 4, 4),
                position: (History::FIRST, ResourceVersion::new(1 + rates[node] * check)),
                source: SourceId(1),
                is_hanging: node != 0 && rates[node] == 0,
            };
            let mut others: Vec<_> = (0..8).map(store).collect();
            let own = others.remove(1);
            let mut view = FeedView {
                feed: &others[0].node,
                is_hanging: false,
                silence: Duration::ZERO,
                ignores_lag: false,
                is_staying: false,
                slots: own.slots,
                position: own.position,
                source: Some(own.source),
                others: &others,
            };
            change(&mut view);
            let Verdict::Leave(fault) = rule.check(&view) else { return None };
            Some((fault, check))
        })
    }

    #[test]
    fn a_feed_is_left_when_its_link_holds_back_a_whole_shard() {
        for rates in [[20, 1, 1, 1, 1, 1, 1, 1], [20, 1, 20, 20, 20, 1, 20, 20]] {
            assert_eq!(first_fault(rates, |_| {}), Some((FeedFault::Slow, 9)));
            assert_eq!(first_fault(rates, |view| view.ignores_lag = true), None);
        }
    }

    #[test]
    fn a_feed_is_kept_under_even_load_and_by_a_slow_node_or_zone() {
        for rates in [[1; 8], [20, 1, 20, 20, 20, 20, 20, 20], [20, 1, 20, 20, 1, 20, 20, 1]] {
            assert_eq!(first_fault(rates, |_| {}), None, "{rates:?}");
        }
    }

    #[test]
    fn a_replica_that_hangs_is_no_evidence_against_the_feed() {
        assert_eq!(first_fault([20, 1, 20, 20, 20, 0, 20, 20], |_| {}), None);
    }

    #[test]
    fn a_feed_that_was_just_chosen_is_left_only_if_it_is_lost() {
        for (is_hanging, expected) in [(false, None), (true, Some((FeedFault::Hanging, 0)))] {
            let fault = first_fault([0, 0, 20, 0, 0, 0, 0, 0], |view| {
                *view = FeedView { is_hanging, is_staying: true, silence: Duration::from_secs(5), ..*view };
            });
            assert_eq!(fault, expected);
        }
    }

    #[test]
    fn the_last_follower_of_a_slow_feed_joins_the_others() {
        let fault = first_fault([20, 1, 20, 20, 20, 20, 20, 20], |view| view.source = Some(SourceId(2)));
        assert_eq!(fault, Some((FeedFault::Outpaced, 9)));
    }

    #[test]
    fn silence_counts_only_beside_other_evidence() {
        let silent = |view: &mut FeedView<'_>| view.silence = Duration::from_secs(60);
        assert_eq!(first_fault([0; 8], silent), None);
        assert_eq!(first_fault([1, 0, 0, 0, 0, 0, 0, 0], silent), Some((FeedFault::Silent, 5)));
        let vanished = first_fault([0; 8], |view| {
            silent(view);
            view.is_hanging = true;
        });
        assert_eq!(vanished, Some((FeedFault::Hanging, 0)));
        assert_eq!(
            first_fault([1; 8], |view| view.is_hanging = true),
            Some((FeedFault::Slow, 7)),
            "a trickle"
        );
    }
}
