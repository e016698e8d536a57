//! Freshness proofs for consistent and `NotOlderThan` reads.
//!
//! A mirror is fresh once all shards have reached a revision that upstream returned after the request arrived,
//! or once it holds exactly the objects that upstream then had in the scope. `schedule` decides which requests
//! to send, and `driver` sends them over the connection that feeds the mirror. This module adds the timeouts
//! and their outcomes.
//!
//! A live watch stream proves nothing, and neither does another apiserver instance's revision. Responses at
//! different revisions are never combined.
//!
//! For a large resource that seldom changes, every proof other than a tick either lists the objects or waits
//! about a second for a bookmark. Two methods seem to be both cheap and quick, but are wrong:
//!
//! * The bookmark of a streaming list that matches nothing cannot be taken as the mirror's revision. It can
//!   reach weir before an earlier event does on the feed's watch, above all if that event has a large object.
//! * The silence of a watch that ends at once does not show that nothing has changed. Such a watch can end
//!   without sending a pending event.
//!
//! A shorter default timeout for proofs would not help. Proofs are slowest when a fleet restarts, and each
//! read that is passed through slows them further.
//!
//! # One proof, step by step
//!
//! A busy mirror of 800 pods has the frontier 100. All resources share one sequence of revisions, so most
//! revisions are no events of this mirror.
//!
//! | step | upstream's revision | frontier |
//! |---|---|---|
//! | A client updates a pod. The event is still on its way to weir. | 103 | 100 |
//! | Two Leases are renewed. | 105 | 100 |
//! | The client lists all pods. The mirror lacks the client's own write. | 105 | 100 |
//! | A probe returns 105, so no write from before the list has a higher revision. | 105 | 100 |
//! | The pod's event arrives. For all that weir knows, 104 and 105 changed pods too. | 105 | 103 |
//! | Another pod changes. A watch delivers in order, so weir has every change up to 105. | 106 | 106 |
//!
//! weir now serves the list at revision 106. If no other pod changes, the frontier stays at 103, and weir
//! makes a comparison: it lists the pods' metadata. That list has the revision 105, and the same keys, uids
//! and resourceVersions as the mirror, so weir serves the mirror's pods as the list at 105.
//!
//! With 8,000 pods a comparison would cost too much. weir then makes a catch-up: it opens a second watch from
//! revision 103. That watch delivers no event, and then a bookmark at 105, which moves the frontier there.

mod comparison;
pub(crate) mod driver;
pub(crate) mod schedule;
pub(crate) mod scope;
pub(crate) mod upstream_list;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use weir_core::interest::Scope;
use weir_core::options::Freshness;
use weir_core::{ResourceVersion, Slot, Status};

use self::comparison::is_comparable;
use self::driver::AwaitedComparison;
use crate::mirror::Mirror;
use crate::mirror::epoch::{Epoch, Match};
use crate::mirror::feed::Probe;
use crate::mirror::proofs::{Proof, ProofOutcome};
use crate::pass::Pass;

/// The outcome when a shard has no content in the read's history.
const LOADING: NotFresh = NotFresh::Pass(Pass::Loading);
/// The timeout for reaching a revision, equal to kube-apiserver's.
const REVISION_TIMEOUT: Duration = Duration::from_secs(3);

/// The fallback if the mirror cannot prove freshness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProofFallback {
    /// Fall back to upstream after the proof timeout.
    Upstream,
    /// Like `Upstream`, for a watch's initial events, but always wait the full timeout if the scope is too
    /// large to compare. One catch-up then serves all waiters, whereas thousands of informers would each make
    /// upstream read the whole scope.
    UpstreamIfSmall,
    /// No fallback: wait as long as upstream would.
    None,
}

/// The outcome when the mirror is not fresh enough.
#[derive(Debug)]
pub enum NotFresh {
    /// Pass the request through.
    Pass(Pass),
    /// Respond with this error.
    Refuse(Box<Status>),
}

/// A state that is fresh enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Fresh {
    /// The revision at which the mirror is read.
    pub(crate) content: ResourceVersion,
    /// The resourceVersion to report. Exceeds `content` if a comparison proved the scope unchanged since.
    pub(crate) label: ResourceVersion,
    /// The proof, if one was required.
    pub(crate) proof: Option<Proof>,
    /// The slot of the scope's single object at `content`, if the proof revealed it.
    pub(crate) slot: Option<Slot>,
}

/// A state that is fresh enough, with the history in which it has to be read.
#[derive(Debug)]
pub struct Proved {
    pub(crate) epoch: Arc<Epoch>,
    /// The state.
    pub(crate) fresh: Fresh,
}

impl Fresh {
    /// The state at `revision`, without a proof.
    pub(crate) fn at(revision: ResourceVersion) -> Self {
        Self { content: revision, label: revision, proof: None, slot: None }
    }

    fn proved_by(self, proof: Proof) -> Self {
        Self { proof: Some(proof), ..self }
    }
}

impl From<Match> for Fresh {
    fn from(Match { label, at }: Match) -> Self {
        Self { content: at, ..Self::at(label) }
    }
}

/// Waits until the mirror satisfies `freshness` for `scope`, and records the outcome in the proof metrics.
pub async fn prove(
    mirror: &Mirror,
    scope: &Scope,
    freshness: Freshness,
    fallback: ProofFallback,
) -> Result<Proved, NotFresh> {
    let epoch = mirror.epoch().ok_or(LOADING)?;
    let started = Instant::now();
    let activity = mirror.fanout().activity();
    // Boxed because these futures are large and most requests need no proof.
    let reached = match freshness {
        Freshness::Consistent => Box::pin(prove_consistent(mirror, &epoch, scope, fallback)).await,
        Freshness::NotOlderThan(wanted) if epoch.newest() < Some(wanted) => {
            match epoch.last_match(scope).filter(|last| last.label >= wanted) {
                Some(last) => Ok(Fresh { proof: Some(Proof::Comparison), ..last.into() }),
                None => Box::pin(prove_revision(mirror, &epoch, Some(scope), wanted)).await,
            }
        }
        Freshness::NotOlderThan(min) => Ok(Fresh::at(epoch.wait_for_newest(min).await.ok_or(LOADING)?)),
        Freshness::Any => Ok(Fresh::at(epoch.wait_for_newest(ResourceVersion::ZERO).await.ok_or(LOADING)?)),
    };
    let outcome = match &reached {
        Ok(fresh) => fresh.proof.map(ProofOutcome::Proved),
        Err(NotFresh::Pass(_)) => Some(ProofOutcome::Passed),
        Err(NotFresh::Refuse(_)) => Some(ProofOutcome::Refused),
    };
    if let Some(outcome) = outcome {
        mirror.proofs().record(outcome, activity, started.elapsed());
    }
    Ok(Proved { fresh: reached?, epoch })
}

/// Proves a state that includes every write completed before this call.
async fn prove_consistent(
    mirror: &Mirror,
    epoch: &Epoch,
    scope: &Scope,
    fallback: ProofFallback,
) -> Result<Fresh, NotFresh> {
    let awaited = AwaitedComparison::default();
    let proved = tokio::select! {
        biased;
        proved = driver::prove(mirror, epoch, Some(scope), None, &awaited) => proved,
        () = awaited.extend(proof_timeout(mirror, scope, fallback), mirror.proofs().timeout()) => None,
    };
    proved.ok_or_else(|| match fallback {
        ProofFallback::Upstream | ProofFallback::UpstreamIfSmall => NotFresh::Pass(Pass::Freshness),
        ProofFallback::None => NotFresh::Refuse(Box::new(unproved())),
    })
}

/// The 504 for a consistent read that has no proof and cannot be passed through.
pub(crate) fn unproved() -> Status {
    Status::timeout("the mirror could not prove in time that it is fresh", 1)
}

/// Resolves when a proof that starts now times out.
///
/// A lower `--proof-limit` does not shorten the wait of a watch that is too large to compare. One catch-up is
/// the proof for all informers that wait, whereas each would need its own list from the apiserver.
async fn proof_timeout(mirror: &Mirror, scope: &Scope, fallback: ProofFallback) {
    let latest = Instant::now() + REVISION_TIMEOUT;
    match fallback {
        ProofFallback::Upstream => sleep(mirror.proofs().timeout()).await,
        ProofFallback::UpstreamIfSmall => {
            sleep(mirror.proofs().timeout()).await;
            if Box::pin(timeout_at(latest, is_comparable(mirror, scope))).await == Ok(false) {
                sleep_until(latest).await;
            }
        }
        ProofFallback::None => sleep_until(latest).await,
    }
}

/// Proves a state at or after `wanted`, within upstream's own timeout. With a `scope`, a comparison will do.
async fn prove_revision(
    mirror: &Mirror,
    epoch: &Epoch,
    scope: Option<&Scope>,
    wanted: ResourceVersion,
) -> Result<Fresh, NotFresh> {
    let awaited = AwaitedComparison::default();
    tokio::select! {
        biased;
        fresh = driver::prove(mirror, epoch, scope, Some(wanted), &awaited) => {
            return fresh.ok_or_else(|| epoch.shards.window().map_or(LOADING, |_| NotFresh::Pass(Pass::Freshness)));
        }
        () = awaited.extend(sleep(REVISION_TIMEOUT), REVISION_TIMEOUT) => {}
    }
    let current = epoch.shards.window().ok_or(LOADING)?.frontier;
    if epoch.highest_proved() >= wanted {
        // Upstream has reached the revision, so it can serve the request.
        return Err(NotFresh::Pass(Pass::Freshness));
    }
    Err(NotFresh::Refuse(Box::new(Status::too_large_resource_version(wanted, current))))
}

/// Waits up to 3 s, like upstream, for the mirror to reach `wanted`, and returns the state at exactly that revision. On
/// timeout, passes the request through if upstream is known to have reached it, and otherwise returns upstream's 504.
pub(crate) async fn prove_exact(mirror: &Mirror, wanted: ResourceVersion) -> Result<Proved, NotFresh> {
    let epoch = mirror.epoch().ok_or(LOADING)?;
    if epoch.newest() < Some(wanted) {
        Box::pin(prove_revision(mirror, &epoch, None, wanted)).await?;
    }
    Ok(Proved { epoch, fresh: Fresh::at(wanted) })
}

/// The state of `scope` at exactly `label`, a revision beyond the frontier, if a comparison has just proved it.
pub(crate) fn compared_state(mirror: &Mirror, scope: &Scope, label: ResourceVersion) -> Option<Proved> {
    let epoch = mirror.epoch()?;
    let fresh = epoch.last_match(scope).filter(|last| last.label == label)?.into();
    Some(Proved { epoch, fresh })
}

/// Whether upstream has reached `wanted`, a revision beyond the mirror's. `None` if the probe fails or times
/// out. Revisions up to the highest proved one need no probe.
pub async fn is_reached_upstream(mirror: &Mirror, wanted: ResourceVersion) -> Option<bool> {
    let epoch = mirror.epoch()?;
    if epoch.highest_proved() < wanted {
        // Prompt, because the watch after every direct list comes here.
        let probe = mirror.feed().probe(Probe::Prompt, Some(epoch.history));
        epoch.record_proved(timeout(REVISION_TIMEOUT, Box::pin(probe)).await.ok()??.revision);
    }
    Some(epoch.highest_proved() >= wanted)
}
