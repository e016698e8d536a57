//! Proofs by comparison: what is asked about a scope, and whether the mirror holds what upstream answered.

use std::sync::Arc;

use weir_core::interest::{Interest, Scope};
use weir_core::{ResourceVersion, Slot};
use weir_shard_node::feed::scope::{MAX_OBJECTS, MAX_SHARED};

use super::Fresh;
use crate::mirror::Mirror;
use crate::mirror::check::{self, Suspicion};
use crate::mirror::proofs::Proof;

/// Compares a scope until the mirror holds what upstream held, or has come past it. Of what upstream is asked about, one object is all
/// that is compared for who wants one; a list of more may say whether there is anything behind it. A difference proves nothing: what is lacking is on its way. If it is not, the self-check finds
/// out. An answer below `wanted` proves nothing of it either; `None` for that, and where upstream gave none.
pub(super) async fn by_comparison(
    mirror: &Mirror,
    (scope, asked): (&Scope, &Scope),
    wanted: ResourceVersion,
) -> Option<Fresh> {
    let is_one = scope.is_one_object(mirror.spec().is_namespaced);
    let scope = if is_one { scope } else { asked };
    let history = mirror.shards().history();
    let held = mirror.feed().part(asked.clone(), scope).await.filter(|held| held.revision() >= wanted)?;
    let part = check::everything_in(scope.clone());
    // A key has one uid at a time: if that uid's shard has the object, no other one has.
    let slot = held.entries().first().filter(|_| is_one).map(|entry| Slot::of_uid(&entry.uid));
    let within = (asked != scope).then(|| asked.clone());
    let mut suspicion =
        history.map(|history| Suspicion { history, scope: scope.clone(), held: held.clone(), within });
    let mut frontier = mirror.fanout().frontier();
    let mut by_revision = Proof::Revision;
    loop {
        let fresh = match mirror.newest() {
            Some(at) if at >= held.revision() => Some(Fresh::at(at).proved_by(by_revision)),
            Some(at) => match check::differing(mirror, (&part, slot), at, &held).await {
                Some(0) => {
                    Some(Fresh { label: held.revision(), slot, ..Fresh::at(at).proved_by(Proof::Comparison) })
                }
                Some(_) => {
                    suspicion.take().into_iter().for_each(|suspicion| mirror.suspect(suspicion));
                    None
                }
                None => None,
            },
            None => None,
        };
        if let Some(fresh) = fresh {
            mirror.proved(fresh.label);
            return Some(fresh);
        }
        // From now on somebody may have asked for the rest.
        by_revision = Proof::CatchUp;
        // The sender lives in the fan-out that the mirror holds, so the channel cannot close.
        let _ = frontier.changed().await;
    }
}

/// What upstream is asked about a scope: one object by its name, or its namespace where too many of that are. Everything there is,
/// where that is cheaper than the questions of all such callers.
pub(super) async fn asked(mirror: &Mirror, scope: &Scope) -> Scope {
    let namespace = Scope { namespace: scope.namespace.clone(), name: None };
    if !scope.is_one_object(mirror.spec().is_namespaced) {
        return namespace;
    }
    let may_be_named = mirror.points().take(scope.namespace.as_ref());
    let worth = mirror.points().crowd(scope.namespace.as_ref()).max((!may_be_named).then_some(MAX_OBJECTS));
    if let Some(worth) = worth
        && mirror
            .points()
            .size(count(mirror, &Scope::default(), MAX_SHARED))
            .await
            .is_some_and(|objects| objects <= worth)
    {
        return Scope::default();
    }
    if may_be_named { scope.clone() } else { namespace }
}

/// What is compared of what was to be asked about; `None` where it is too large. Of a large namespace the one object is, if it is
/// one that is wanted: that costs upstream no more than the answer would.
pub(super) async fn comparable(mirror: &Mirror, scope: &Scope, asked: &Scope) -> Option<Scope> {
    // More than the namespace is asked about only where it was counted before.
    let is_shared = asked.namespace != scope.namespace;
    if asked.name.is_some() || is_shared || count(mirror, asked, MAX_OBJECTS).await.is_some() {
        return Some(asked.clone());
    }
    scope.is_one_object(mirror.spec().is_namespaced).then(|| scope.clone())
}

/// Whether a scope can be compared at all.
pub(super) async fn is_small(mirror: &Mirror, scope: &Scope) -> bool {
    comparable(mirror, scope, &Scope { name: None, ..scope.clone() }).await.is_some()
}

/// How many objects a scope holds, unless they are more than `most`.
async fn count(mirror: &Mirror, scope: &Scope, most: usize) -> Option<usize> {
    let everything = Arc::new(Interest::all_of(scope.clone()));
    let counted = mirror.shards().count(&everything, (mirror.newest()?, None), most + 1).await.ok()?;
    (counted.objects <= most).then_some(counted.objects)
}
