//! The protocol's decisions, as pure functions of the Lease, the member's state and the time.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::Duration;

use crate::slots::{SLOT_COUNT, Slots};
use crate::table::{Change, Entry, Lease, Members, free_slots};
use crate::wake::Wake;

pub(crate) const PAST_DEADLINE: &str = "no patch of the Lease succeeded before the deadline";

/// The times of the protocol, which must be equal in all members of a group.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Times {
    /// Between two reads of the Lease.
    pub(crate) poll: Duration,
    /// Of one request for the Lease.
    pub(crate) timeout: Duration,
    /// Between two patches at rest.
    pub(crate) renew: Duration,
    /// From a change of the members to a release.
    pub(crate) settle: Duration,
    /// From the last successful patch to the cancellation of the reconciles.
    pub(crate) cancel: Duration,
    /// From the last successful patch to the end of the membership.
    pub(crate) deadline: Duration,
    /// From the last change of a heartbeat to the eviction.
    pub(crate) expiry: Duration,
    /// From a claim to giving up on the caches.
    pub(crate) sync_limit: Duration,
    pub(crate) sweep: Duration,
    pub(crate) full_sweep: Duration,
}

impl Times {
    pub(crate) fn scaled(scale: f64) -> Self {
        let seconds = |count: f64| Duration::from_secs_f64(count * scale);
        Self {
            poll: seconds(1.0),
            timeout: seconds(4.0),
            renew: seconds(5.0),
            settle: seconds(10.0),
            cancel: seconds(12.0),
            deadline: seconds(15.0),
            expiry: seconds(20.0),
            sync_limit: seconds(120.0),
            sweep: seconds(30.0),
            full_sweep: seconds(600.0),
        }
    }
}

/// A member's side of the protocol. Its times count from the member's creation.
#[derive(Debug, Default)]
pub(crate) struct State {
    pub(crate) name: &'static str,
    /// The name of a membership that has ended, until the member has joined again.
    pub(crate) former: Option<&'static str>,
    /// The uid of the Lease that the member has joined.
    pub(crate) joined: Option<String>,
    /// When the last successful patch was sent.
    pub(crate) renewed_at: Duration,
    pub(crate) leaving: bool,
    /// A patch that removes this member was sent.
    pub(crate) departing: bool,
    /// The slots as the last successful patch left them.
    pub(crate) owned: Slots,
    pub(crate) draining: Slots,
    /// The slots with a running reconcile.
    pub(crate) busy: Slots,
    pub(crate) seen: Observations,
}

/// Records since when the members and each heartbeat have been unchanged.
#[derive(Debug, Default)]
pub(crate) struct Observations {
    uid: String,
    members_since: Duration,
    heartbeats: BTreeMap<String, Heartbeat>,
}

#[derive(Debug)]
struct Heartbeat {
    value: Option<String>,
    since: Duration,
}

impl Observations {
    /// The wakes in a Lease that has not been observed yet.
    pub(crate) fn new_wakes(&self, lease: &Lease) -> Wake {
        let mut all = Wake::default();
        for name in lease.members.keys() {
            let last = self.heartbeats.get(name).and_then(|last| last.value.as_deref()).unwrap_or_default();
            all.add(&Wake::between(last, lease.heartbeat(name).map_or("", String::as_str)));
        }
        all
    }

    /// Must be given a time after the response, so that no age is overestimated.
    pub(crate) fn observe(&mut self, lease: &Lease, now: Duration) {
        if self.uid != lease.metadata.uid {
            *self = Self { uid: lease.metadata.uid.clone(), members_since: now, heartbeats: BTreeMap::new() };
        }
        if !self.heartbeats.keys().eq(lease.members.keys()) {
            self.members_since = now;
        }
        let mut earlier = std::mem::take(&mut self.heartbeats);
        for name in lease.members.keys() {
            let value = lease.heartbeat(name).cloned();
            let unchanged = earlier.remove(name).filter(|last| last.value == value);
            self.heartbeats.insert(name.clone(), unchanged.unwrap_or(Heartbeat { value, since: now }));
        }
    }
}

#[derive(Debug)]
pub(crate) enum Action {
    Wait,
    Create,
    Patch(Change),
    /// The member has left.
    Finish,
    /// Close every slot and cancel the reconciles.
    Cancel,
    /// Give up this membership, and join under a new name.
    Rejoin(&'static str),
    Exit(&'static str),
}

#[derive(Debug)]
pub(crate) struct Decision {
    pub(crate) action: Action,
    /// Closed to new reconciles before the patch is sent.
    pub(crate) draining: Slots,
}

impl State {
    pub(crate) fn is_past_deadline(&self, times: &Times, now: Duration) -> bool {
        self.joined.is_some() && now >= self.renewed_at + times.deadline
    }

    /// Returns the next step. The Lease is `None` if it does not exist, and has been observed if it does.
    pub(crate) fn decide(&self, lease: Option<&Lease>, times: &Times, now: Duration) -> Decision {
        let has_joined = self.joined.is_some();
        let own = lease.and_then(|lease| lease.members.get(self.name));
        let is_deleted = has_joined && self.joined.as_ref() != lease.map(|lease| &lease.metadata.uid);
        let action = match (lease, own) {
            _ if self.is_past_deadline(times, now) => self.lose(PAST_DEADLINE),
            // The placeholder of the next Lease leaves the reconciles their time until the deadline.
            _ if is_deleted && !self.busy.is_empty() => Action::Cancel,
            _ if is_deleted => Action::Rejoin("the Lease was deleted"),
            (_, None) if self.departing || (self.leaving && !has_joined) => Action::Finish,
            (_, None) if has_joined => self.lose("another member evicted this one"),
            (None, _) => Action::Create,
            (Some(lease), None) => Action::Patch(self.join(lease)),
            (Some(_), Some(own)) if !self.owned.minus(self.draining).minus(own.slots).is_empty() => {
                self.lose("the table lost slots that this member did not release")
            }
            (Some(lease), Some(own)) => return self.rebalance(lease, own.slots, times, now),
        };
        Decision { action, draining: self.draining }
    }

    /// Ends a membership whose slots others may take at any moment. Only an exit stops a running reconcile in time.
    fn lose(&self, reason: &'static str) -> Action {
        if self.busy.is_empty() { Action::Rejoin(reason) } else { Action::Exit(reason) }
    }

    /// Adds the member without slots. Nothing runs under its former name, which therefore need not expire.
    fn join(&self, lease: &Lease) -> Change {
        let mut members = lease.members.clone();
        let former = self.former.and_then(|name| members.remove_entry(name));
        members.insert(self.name.to_owned(), Entry::default());
        Change { members: Some(members), evicted: former.into_iter().map(|(name, _)| name).collect() }
    }

    /// Evicts, releases, claims and leaves, for a member that the table lists with these slots.
    fn rebalance(&self, lease: &Lease, listed: Slots, times: &Times, now: Duration) -> Decision {
        let mut next = lease.members.clone();
        let mut evicted = Vec::new();
        for (name, heartbeat) in &self.seen.heartbeats {
            if name != self.name && now >= heartbeat.since + times.expiry {
                next.remove(name);
                evicted.push(name.clone());
            }
        }
        let quota = if self.leaving { 0 } else { quota(&next, self.name) };

        let mut draining = self.draining;
        let is_settled = evicted.is_empty() && now >= self.seen.members_since + times.settle;
        if is_settled || self.leaving {
            let kept = listed.minus(draining);
            draining = draining.union(kept.minus(kept.lowest(quota)));
        }
        let held = listed.minus(draining.minus(self.busy));
        let held = held.union(free_slots(&next).minus(draining).lowest(quota.saturating_sub(held.len())));

        if self.leaving && held.is_empty() {
            next.remove(self.name);
        } else {
            next.insert(self.name.to_owned(), Entry { slots: held, leaving: self.leaving });
        }
        let members = (next != lease.members).then_some(next);
        // After a patch that timed out and was applied, only another patch tells the member what it owns.
        let is_behind = self.joined.is_none() || listed != self.owned;
        let writes = members.is_some() || is_behind || now >= self.renewed_at + times.renew;
        let action = if writes { Action::Patch(Change { members, evicted }) } else { Action::Wait };
        Decision { action, draining }
    }
}

/// Gives the remainder to the members that hold most, so that as few slots as possible move.
fn quota(members: &Members, name: &str) -> usize {
    let mut staying: Vec<_> = members.iter().filter(|member| !member.1.leaving).collect();
    staying.sort_by_key(|member| (Reverse(member.1.slots.len()), member.0));
    let rank = staying.iter().position(|member| member.0 == name);
    rank.map_or(0, |rank| SLOT_COUNT / staying.len() + usize::from(rank < SLOT_COUNT % staying.len()))
}
