//! Decides whether a list or a watch's initial events are read upstream at once, instead of waiting for a proof.
//!
//! A proof pays if the result is large, or if many reads share it. For any other read it costs upstream as much
//! as the read itself, and the client up to a second.
//!
//! The choice depends on the size of the result, so it is made only after the read is authorized. A small
//! list is not proved by a comparison instead: a comparison is itself a list at the apiserver, and is no
//! quicker or cheaper.
//!
//! A small read that names a revision above the mirror's frontier is also a direct read, unless it is a
//! resumed watch. The later pages of a list often name such a revision. If the whole list has over 1,000
//! objects, weir also starts a catch-up, after which the mirror serves the remaining pages.
//!
//! A read waits for a proof instead in these cases:
//!
//! * Its result is large, or it has a `shardSelector`.
//! * It comes from a fleet, whose clients can share a proof. Kubelets count as one user, and so do
//!   unidentified callers with the same `User-Agent`.
//! * The budget of `--direct-reads` is used up. A user who sends over a tenth of the rate may take the whole
//!   rate, but must leave half of the burst to other users.
//! * It is a watch, and the direct read of its initial events has failed, for example because the caller may
//!   watch but not list.
//!
//! A read of Events is as large as its [`Scan`]. A large one waits only if its user polls; see
//! [`Pollers`](weir_reads::rules::Pollers).

use std::hash::BuildHasher;
use std::sync::Arc;

use http::header::USER_AGENT;
use tokio::time::{Instant, timeout};
use weir_core::ResourceVersion;
use weir_core::interest::{Interest, Scope};
use weir_core::options::{Freshness, ListAt, ListIntent};
use weir_reads::rules::{
    KUBELET_PREFIX, MAX_DIRECT_OBJECTS, PollerRead, RECENT_EVENT, Reader, Scan, is_poll,
};

use super::MirrorRead;
use crate::flow_control::User;
use crate::flow_control::fallback::FallbackPermit;
use crate::freshness::scope::ReadScope;
use crate::handler::list::{exact_revision, indexed_term};
use crate::handler::reader::HASHER;
use crate::mirror::proofs::PROOF_TIMEOUT;

/// The most bytes of a small result.
const MAX_BYTES: u64 = 2 << 20;
/// A list of more objects has so many small pages that a catch-up costs upstream less.
const MAX_PAGED_OBJECTS: usize = 1_000;

impl MirrorRead<'_> {
    /// The permit to send this list upstream. `None` if the mirror serves it, with or without a proof.
    pub(super) async fn direct_permit(&self, scope: &ReadScope, list: &ListIntent) -> Option<FallbackPermit> {
        let budget = &self.proxy.flow_control.direct;
        if !budget.is_enabled() || scope.interest.shard.is_some() {
            return None;
        }
        if !self.needs_proof(scope, &list.at) {
            if !self.mirror.kind_facts().has_watch_cache && is_poll(list) {
                self.mirror.pollers().record_poll(poller_key(self.user(), scope));
            }
            return None;
        }
        let user = self.user();
        let reader = Reader { group: HASHER.hash_one(user), member: self.context.member() };
        let is_fleet = self.mirror.fleets().record(reader, Instant::now());
        if !budget.has_room(user, Instant::now()) {
            return None;
        }
        let scanned = match self.mirror.kind_facts().has_watch_cache {
            true if is_fleet => return None,
            true => Box::pin(self.scanned_if_small(scope, list, self.mirror.newest()?)).await?,
            false => Box::pin(self.scanned_unless_shared(scope, list, is_fleet)).await?,
        };
        let verb = if self.context.request.is_watch() { "watch" } else { "list" };
        let permit = budget.admit(user, verb, scanned, Instant::now())?;
        if matches!(list.at, ListAt::Continue(_)) && self.mirror.kind_facts().has_watch_cache {
            self.catch_up_if_long(scope);
        }
        Some(permit)
    }

    /// Brings the mirror to upstream's revision in the background, so that it serves the later pages of a long list.
    fn catch_up_if_long(&self, scope: &ReadScope) {
        let mirror = self.mirror.clone();
        let interest = scope.interest.clone();
        let catch_up = async move {
            let counted =
                mirror.shards().count_from(&interest, mirror.newest()?, None, MAX_PAGED_OBJECTS + 1).await;
            if counted.ok()?.objects <= MAX_PAGED_OBJECTS {
                return None;
            }
            mirror.feed().newest(true).await
        };
        self.proxy.passthrough.lifecycle().spawn_until_shutdown("catch-up", timeout(PROOF_TIMEOUT, catch_up));
    }

    fn needs_proof(&self, scope: &ReadScope, at: &ListAt) -> bool {
        let is_ahead = |wanted| self.mirror.newest() < Some(wanted);
        let compared = || Some(self.mirror.epoch()?.last_match(&scope.interest.scope)?.label);
        match at {
            ListAt::Latest(Freshness::Any) => false,
            ListAt::Latest(Freshness::Consistent) => true,
            ListAt::Latest(Freshness::NotOlderThan(wanted)) => {
                is_ahead(*wanted) && compared() < Some(*wanted)
            }
            ListAt::Stored(wanted) => is_ahead(*wanted),
            ListAt::Exact(_) | ListAt::Continue(_) => {
                exact_revision(at).is_none_or(|wanted| is_ahead(wanted) && compared() != Some(wanted))
            }
        }
    }

    /// The caller's user. Kubelets count as one, and so do the unknown users of one program.
    fn user(&self) -> User {
        let parts = self.context.parts;
        let program =
            || parts.headers.get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
        match self.permit.user_name() {
            Some(name) => User::named(if name.starts_with(KUBELET_PREFIX) { KUBELET_PREFIX } else { name }),
            None => User::named(&format!("\0{}", program())),
        }
    }

    /// The number of Events that upstream scans for a read. `None` if it should share a proof instead.
    async fn scanned_unless_shared(
        &self,
        scope: &ReadScope,
        list: &ListIntent,
        is_fleet: bool,
    ) -> Option<usize> {
        if scope.interest.scope.is_one_object(self.mirror.spec().is_namespaced) {
            return (!is_fleet).then_some(1);
        }
        let events = self.mirror.epoch()?.events_in(scope.namespace.as_ref()).await?;
        let scan = Scan::of(list, !scope.interest.has_no_selector());
        if is_fleet && scan.is_whole(events) {
            return None;
        }
        if !scan.is_worth_a_proof(events) {
            return Some(scan.cost(events));
        }
        let read = PollerRead {
            poller: poller_key(self.user(), scope),
            namespace: HASHER.hash_one(&scope.namespace),
            events,
            expects_event: self.mirror.has_advanced_within(RECENT_EVENT),
            is_poll: is_poll(list),
        };
        let Some(wait) = self.mirror.pollers().record(read) else { return Some(events) };
        self.wait.get_or_init(|| wait);
        None
    }

    /// The number of objects that upstream scans for a list. `None` unless its result is small.
    async fn scanned_if_small(
        &self,
        scope: &ReadScope,
        list: &ListIntent,
        at: ResourceVersion,
    ) -> Option<usize> {
        let interest = &scope.interest;
        if interest.scope.is_one_object(self.mirror.spec().is_namespaced) {
            return Some(1);
        }
        let shards = self.mirror.shards();
        let limit = list.limit.and_then(|limit| usize::try_from(limit.get()).ok()).unwrap_or(usize::MAX);
        let matches = shards.count_from(interest, at, None, limit.min(MAX_DIRECT_OBJECTS + 1)).await.ok()?;
        let objects = matches.objects.min(limit);
        if objects > MAX_DIRECT_OBJECTS
            || matches.list_bytes / matches.objects.max(1) as u64 * objects as u64 > MAX_BYTES
        {
            return None;
        }
        if interest.has_no_selector() || indexed_term(self.mirror.spec(), interest, &list.at).is_some() {
            return Some(objects);
        }
        let everything = Arc::new(Interest::all_of(Scope { namespace: scope.namespace.clone(), name: None }));
        Some(shards.count_from(&everything, at, None, usize::MAX).await.ok()?.objects)
    }
}

fn poller_key(user: User, scope: &ReadScope) -> u64 {
    HASHER.hash_one((user, &scope.namespace))
}
