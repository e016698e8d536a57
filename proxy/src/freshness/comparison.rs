//! Freshness proofs by comparison: chooses the scope to probe and checks the mirror against upstream's
//! response.
//!
//! A comparison lists metadata, so only a small scope is compared. A single read of a quiet mirror may
//! compare a larger collection, at a limited rate. That comparison lists the whole resource, so it can cost
//! the apiserver more than the read itself would. weir remembers the result of a comparison, so the mirror
//! can serve the later pages of the list that the comparison has proved.
//!
//! Without a watch cache, as for Events, any list reads its whole scope from etcd. So such a scope is compared up to a
//! far larger size, and never widened.

use std::sync::Arc;

use futures_util::future::OptionFuture;
use tokio::sync::OnceCell;
use weir_core::Slot;
use weir_core::interest::{
    Interest, MAX_COMPARED_COLLECTION, MAX_COMPARED_EVENTS, MAX_COMPARED_SCOPE, Scope,
};

use super::Fresh;
use crate::mirror::Mirror;
use crate::mirror::consistency::{self, UpstreamSample};
use crate::mirror::epoch::{Epoch, Match};
use crate::mirror::feed::{Detail, Probe, ScopeContent};
use crate::mirror::proofs::Proof;

/// Reads of many namespaces share one proof of the whole resource once their own lists cost upstream as much as a
/// list of so many objects. That is from about 40 lists a second.
const CROWD_OBJECTS: usize = 1_400;

/// The comparison of one read.
pub(super) struct Comparison<'a> {
    mirror: &'a Mirror,
    epoch: &'a Epoch,
    read: &'a Scope,
    /// The objects to compare: a single object, or else the read's whole namespace or collection.
    part: Scope,
    /// The scope to list upstream if it is small enough.
    preferred: Scope,
    /// Whether the read is alone on a quiet mirror, where a catch-up would take up to a second and serve no other read.
    is_lone: bool,
    probed: OnceCell<Option<ProbedScope>>,
}

/// A scope to list upstream for a comparison.
struct ProbedScope {
    scope: Scope,
    /// The number of objects that the mirror has in it, if they were counted.
    objects: Option<usize>,
}

impl<'a> Comparison<'a> {
    pub(super) async fn new(mirror: &'a Mirror, epoch: &'a Epoch, read: &'a Scope, is_lone: bool) -> Self {
        let name = read.name.clone().filter(|_| read.is_one_object(mirror.spec().is_namespaced));
        let part = Scope { namespace: read.namespace.clone(), name };
        let preferred =
            if mirror.kind_facts().has_watch_cache { probe_scope(mirror, read).await } else { part.clone() };
        Self { mirror, epoch, read, part, preferred, is_lone, probed: OnceCell::new() }
    }

    pub(super) fn reads_one_name(&self) -> bool {
        self.read.name.is_some()
    }

    pub(super) fn probes_one_name(&self) -> bool {
        self.preferred.name.is_some()
    }

    /// The number of Events that the comparison would scan.
    pub(super) async fn events(&self) -> Option<usize> {
        if self.part.name.is_some() {
            Some(1)
        } else {
            self.epoch.events_in(self.part.namespace.as_ref()).await
        }
    }

    /// The request for upstream's content. `None` if the scope is too large.
    pub(super) async fn probe(&self) -> Option<Probe> {
        let probed = self.probed.get_or_init(|| self.choose_scope()).await;
        let ProbedScope { scope, objects } = probed.as_ref()?;
        let part = self.part.clone();
        Some(Probe::Scope { scope: scope.clone(), part, detail: Detail::Metadata, objects: *objects })
    }

    async fn choose_scope(&self) -> Option<ProbedScope> {
        if !self.mirror.kind_facts().has_watch_cache {
            self.events().await.filter(|events| *events <= MAX_COMPARED_EVENTS)?;
            // A list that turned out to be too short would have to be repeated.
            return Some(ProbedScope { scope: self.part.clone(), objects: None });
        }
        let small = comparable(self.mirror, self.read, &self.preferred).await;
        if small.is_some() || !self.is_lone {
            return small;
        }
        let objects = collection_size(self.mirror).await?;
        let is_admitted = self.mirror.proofs().admit_large_comparison();
        is_admitted.then(|| ProbedScope { scope: Scope::default(), objects: Some(objects) })
    }

    /// Waits until the mirror matches upstream's content or reaches its revision. A difference proves nothing,
    /// because the missing events are normally in flight; if not, the consistency check detects it.
    pub(super) async fn wait_for(&self, upstream: &Arc<ScopeContent>) -> Fresh {
        let part = consistency::everything_in(self.part.clone());
        // A key has one UID at a time: if that UID's shard has the object, no other shard does.
        let slot =
            upstream.entries().first().filter(|_| self.is_one_object()).map(|entry| Slot::of_uid(&entry.uid));
        let probed = self.probed.get().and_then(Option::as_ref).map(|probed| &probed.scope);
        let mut sample = Some(UpstreamSample {
            history: self.epoch.history,
            scope: part.scope.clone(),
            held: upstream.clone(),
            within: probed.filter(|probed| **probed != self.part).cloned(),
        });
        let label = upstream.revision();
        let matched = |content| Fresh { content, label, slot, proof: Some(Proof::Comparison) };
        let mut frontier = self.mirror.fanout().frontier();
        let takes_turns = !self.mirror.kind_facts().has_watch_cache;
        loop {
            let turn = OptionFuture::from(takes_turns.then(|| self.epoch.comparing.acquire())).await;
            match self.epoch.newest() {
                Some(at) if at >= label => return Fresh::at(at),
                Some(at) if self.epoch.last_match(&self.part) == Some(Match { label, at }) => {
                    return matched(at);
                }
                Some(at) => {
                    match consistency::count_differing(self.mirror, &part, slot, at, upstream).await {
                        Some(0) => {
                            // A single object is compared quickly, and would displace a list's result.
                            if !self.is_one_object() {
                                self.epoch.record_match(&self.part, Match { label, at });
                            }
                            return matched(at);
                        }
                        Some(_) => {
                            if let Some(sample) = sample.take() {
                                self.mirror.report_mismatch(sample);
                            }
                        }
                        None => {}
                    }
                }
                None => {}
            }
            drop(turn);
            // The sender lives in the fan-out that the mirror holds, so the channel cannot close.
            let _ = frontier.changed().await;
        }
    }

    fn is_one_object(&self) -> bool {
        self.read.is_one_object(self.mirror.spec().is_namespaced)
    }
}

/// Chooses the scope to probe: a single object by name, or its namespace if there are too many such probes.
/// Widens to the whole resource if that is cheaper than all callers' probes together.
async fn probe_scope(mirror: &Mirror, scope: &Scope) -> Scope {
    let namespace = Scope { namespace: scope.namespace.clone(), name: None };
    if !scope.is_one_object(mirror.spec().is_namespaced) {
        let max_shared = mirror.namespace_reads().record_read(scope.namespace.as_ref());
        let is_crowd = max_shared.is_some_and(|objects| objects >= CROWD_OBJECTS);
        return if is_crowd { Scope::default() } else { namespace };
    }
    let reads = mirror.point_reads();
    let may_probe_by_name = reads.try_probe_by_name(scope.namespace.as_ref());
    let mut max_shared = reads.record_read(scope.namespace.as_ref());
    if !may_probe_by_name {
        // The namespace would be listed otherwise, so a whole resource of a comparable size is no worse.
        max_shared = Some(max_shared.unwrap_or(0).max(MAX_COMPARED_SCOPE));
    }
    if let Some(max_shared) = max_shared
        && let Some(objects) = collection_size(mirror).await
        && objects <= max_shared
    {
        return Scope::default();
    }
    if may_probe_by_name { scope.clone() } else { namespace }
}

/// The scope to compare, or `None` if `probed` is too large. A single-object read in a large namespace
/// compares just that object, which costs upstream no more than serving the read.
async fn comparable(mirror: &Mirror, scope: &Scope, probed: &Scope) -> Option<ProbedScope> {
    if probed.name.is_some() {
        return Some(ProbedScope { scope: probed.clone(), objects: None });
    }
    if probed.namespace != scope.namespace {
        return Some(ProbedScope { scope: probed.clone(), objects: Some(collection_size(mirror).await?) });
    }
    if let Some(objects) = count(mirror, probed, MAX_COMPARED_SCOPE).await {
        return Some(ProbedScope { scope: probed.clone(), objects: Some(objects) });
    }
    scope
        .is_one_object(mirror.spec().is_namespaced)
        .then(|| ProbedScope { scope: scope.clone(), objects: None })
}

/// A recent count of the whole collection. `None` if it is too large for a shared list or the count fails.
async fn collection_size(mirror: &Mirror) -> Option<usize> {
    mirror.point_reads().object_count(count(mirror, &Scope::default(), MAX_COMPARED_COLLECTION)).await
}

/// Whether a scope is small enough to compare.
pub(super) async fn is_comparable(mirror: &Mirror, scope: &Scope) -> bool {
    comparable(mirror, scope, &Scope { name: None, ..scope.clone() }).await.is_some()
}

/// Counts the objects in a scope. `None` if there are more than `max` or the count fails.
async fn count(mirror: &Mirror, scope: &Scope, max: usize) -> Option<usize> {
    let everything = Arc::new(Interest::all_of(scope.clone()));
    // Boxed, or every proof would hold its space while it waits.
    let counted =
        Box::pin(mirror.shards().count_from(&everything, mirror.newest()?, None, max + 1)).await.ok()?;
    (counted.objects <= max).then_some(counted.objects)
}
