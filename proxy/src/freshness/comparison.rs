//! Freshness proofs by comparison: chooses the scope to probe and checks the mirror against upstream's
//! response.

use std::sync::Arc;

use weir_core::interest::{Interest, MAX_COMPARED_COLLECTION, MAX_COMPARED_SCOPE, Scope};
use weir_core::{ResourceVersion, Slot};

use super::Fresh;
use crate::mirror::Mirror;
use crate::mirror::consistency::{self, UpstreamSample};
use crate::mirror::proofs::Proof;

/// A scope to list upstream for a comparison.
pub(super) struct ProbedScope {
    pub(super) scope: Scope,
    /// The number of objects that the mirror has in it, if they were counted.
    objects: Option<usize>,
}

/// Probes `probed` and waits until the mirror matches upstream's response or reaches its revision.
///
/// A single-object read compares only that object; other reads compare the whole probed scope. A difference
/// proves nothing, because the missing events are normally in flight; if not, the consistency check detects
/// it. Returns `None` if the probe fails or its revision is below `wanted`.
pub(super) async fn prove_by_comparison(
    mirror: &Mirror,
    scope: &Scope,
    probed: &ProbedScope,
    wanted: ResourceVersion,
) -> Option<Fresh> {
    let ProbedScope { scope: probed, objects } = probed;
    let is_one_object = scope.is_one_object(mirror.spec().is_namespaced);
    let scope = if is_one_object { scope } else { probed };
    let history = mirror.shards().history();
    let upstream = mirror.feed().sized_part(probed.clone(), scope, *objects).await;
    let upstream = upstream.filter(|upstream| upstream.revision() >= wanted)?;
    let part = consistency::everything_in(scope.clone());
    // A key has one UID at a time: if that UID's shard has the object, no other shard does.
    let slot = upstream.entries().first().filter(|_| is_one_object).map(|entry| Slot::of_uid(&entry.uid));
    let within = (probed != scope).then(|| probed.clone());
    let mut sample = history.map(|history| UpstreamSample {
        history,
        scope: scope.clone(),
        held: upstream.clone(),
        within,
    });
    let mut frontier = mirror.fanout().frontier();
    let mut by_revision = Proof::Revision;
    loop {
        let fresh = match mirror.newest() {
            Some(at) if at >= upstream.revision() => Some(Fresh::at(at).proved_by(by_revision)),
            Some(at) => match consistency::count_differing(mirror, &part, slot, at, &upstream).await {
                Some(0) => Some(Fresh {
                    label: upstream.revision(),
                    slot,
                    ..Fresh::at(at).proved_by(Proof::Comparison)
                }),
                Some(_) => {
                    sample.take().into_iter().for_each(|sample| mirror.report_mismatch(sample));
                    None
                }
                None => None,
            },
            None => None,
        };
        if let Some(fresh) = fresh {
            mirror.record_proved(fresh.label);
            return Some(fresh);
        }
        // From here on, a catch-up may be what advances the mirror.
        by_revision = Proof::CatchUp;
        // The sender lives in the fan-out that the mirror holds, so the channel cannot close.
        let _ = frontier.changed().await;
    }
}

/// Chooses the scope to probe: a single object by name, or its namespace if there are too many such probes.
/// Widens to the whole resource if that is cheaper than all callers' probes together.
pub(super) async fn probe_scope(mirror: &Mirror, scope: &Scope) -> Scope {
    let namespace = Scope { namespace: scope.namespace.clone(), name: None };
    if !scope.is_one_object(mirror.spec().is_namespaced) {
        return namespace;
    }
    let reads = mirror.point_reads();
    let may_probe_by_name = reads.try_probe_by_name(scope.namespace.as_ref());
    let max_shared = reads.record_read(scope.namespace.as_ref());
    if let Some(max_shared) = max_shared.max((!may_probe_by_name).then_some(MAX_COMPARED_SCOPE))
        && let Some(objects) = collection_size(mirror).await
        && objects <= max_shared
    {
        return Scope::default();
    }
    if may_probe_by_name { scope.clone() } else { namespace }
}

/// The scope to compare, or `None` if `probed` is too large. A single-object read in a large namespace
/// compares just that object, which costs upstream no more than serving the read.
pub(super) async fn comparable(mirror: &Mirror, scope: &Scope, probed: &Scope) -> Option<ProbedScope> {
    if probed.name.is_some() {
        return Some(ProbedScope { scope: probed.clone(), objects: None });
    }
    // A scope wider than the namespace was found small enough when it was chosen.
    if probed.namespace != scope.namespace {
        return Some(ProbedScope { scope: probed.clone(), objects: collection_size(mirror).await });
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
    let counted = mirror.shards().count_from(&everything, mirror.newest()?, None, max + 1).await.ok()?;
    (counted.objects <= max).then_some(counted.objects)
}
