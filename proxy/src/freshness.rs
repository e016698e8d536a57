//! Freshness proofs for consistent and `NotOlderThan` reads.
//!
//! Two proofs race. By revision: all shards have reached a revision that upstream returned, for a probe or a
//! tick, after the request arrived. By comparison: the mirror holds exactly the objects that upstream now has
//! in the scope. Both use the connection that feeds the mirror.
//!
//! A live watch stream proves nothing, and neither does another apiserver instance's revision. Responses at
//! different revisions are never combined.

mod comparison;
pub mod prefetch;
pub(crate) mod scope;
pub(crate) mod tick;
pub mod upstream_list;

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_core::interest::Scope;
use weir_core::options::Freshness;
use weir_core::{ResourceVersion, Slot, Status};

use self::comparison::{asked, by_comparison, comparable, is_small};
use self::tick::Ticking;
use crate::hub::activity::Activity;
use crate::mirror::Mirror;
use crate::mirror::proofs::{Proof, ProofOutcome};
use crate::passthrough::PassReason;

/// How long a mirror may take to reach the revision unaided before weir sends further upstream requests. A
/// busy mirror waits for its next events; a quiet one for a probe that upstream answers without waiting for
/// storage, and for events in flight. A quiet mirror that is known to be behind gets no head start: it needs
/// a comparison, and a second probe would have to wait.
const BUSY_BY_ITSELF: Duration = Duration::from_millis(20);
const QUIET_BY_ITSELF: Duration = Duration::from_millis(4);
/// How long a catch-up watch is deferred while a comparison is in flight. After a recent write, upstream
/// itself waits up to 100 ms for a progress notification from storage.
const BESIDE_COMPARISON: Duration = Duration::from_millis(150);
/// How long the revision probe is deferred when the comparison goes first: until the scope's next probe, plus
/// upstream's wait for storage.
const COMPARISON_ALONE: Duration = Duration::from_millis(250);
/// The timeout for reaching a revision, equal to kube-apiserver's.
const REVISION_LIMIT: Duration = Duration::from_secs(3);

/// The fallback if the mirror cannot prove freshness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Otherwise {
    /// Fall back to upstream after a short timeout.
    Upstream,
    /// Like `Upstream`, for a watch's initial events, but wait the full timeout if the scope is too large to
    /// compare. One catch-up then serves all waiters, whereas thousands of informers would each make upstream
    /// read the whole scope.
    UpstreamIfSmall,
    /// No fallback: wait as long as upstream would.
    Nobody,
}

/// The outcome when the mirror is not fresh enough.
#[derive(Debug)]
pub enum NotFresh {
    /// Pass the request through.
    Pass(PassReason),
    /// Respond with this error.
    Refuse(Box<Status>),
}

/// A state that is fresh enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fresh {
    /// The revision at which the mirror is read.
    pub content: ResourceVersion,
    /// The resourceVersion to report. Exceeds `content` if a comparison proved the scope unchanged since.
    pub label: ResourceVersion,
    /// The proof, if one was required.
    pub proof: Option<Proof>,
    /// The slot of the scope's single object at `content`, if the proof revealed it.
    pub slot: Option<Slot>,
}

// === impl Fresh ===

impl Fresh {
    /// The state at `revision`, without a proof.
    pub fn at(revision: ResourceVersion) -> Self {
        Self { content: revision, label: revision, proof: None, slot: None }
    }

    fn proved_by(self, proof: Proof) -> Self {
        Self { proof: Some(proof), ..self }
    }
}

/// Waits until the mirror satisfies `freshness` for `scope`, and records the outcome in the proof metrics.
pub async fn reach(
    mirror: &Mirror,
    scope: &Scope,
    freshness: Freshness,
    otherwise: Otherwise,
) -> Result<Fresh, NotFresh> {
    let (began, pace) = (Instant::now(), mirror.fanout().activity());
    let reached = match freshness {
        Freshness::Any => return newest(mirror).await,
        Freshness::NotOlderThan(wanted) if mirror.newest().is_some_and(|newest| newest >= wanted) => {
            return newest(mirror).await;
        }
        Freshness::NotOlderThan(wanted) => Box::pin(become_as_new_as(mirror, scope, wanted)).await,
        Freshness::Consistent => become_consistent(mirror, scope, otherwise).await,
    };
    let outcome = match &reached {
        Ok(fresh) => fresh.proof.map(ProofOutcome::Proved),
        Err(NotFresh::Pass(_)) => Some(ProofOutcome::Passed),
        Err(NotFresh::Refuse(_)) => Some(ProofOutcome::Refused),
    };
    if let Some(outcome) = outcome {
        mirror.proofs().record(outcome, pace, began.elapsed());
    }
    reached
}

async fn become_as_new_as(
    mirror: &Mirror,
    scope: &Scope,
    wanted: ResourceVersion,
) -> Result<Fresh, NotFresh> {
    let compared = async {
        let asked = comparable(mirror, scope, &asked(mirror, scope).await).await?;
        by_comparison(mirror, (scope, &asked), wanted).await
    };
    tokio::select! {
        biased;
        reached = come_by(mirror, wanted) => {
            let proof = reached?;
            Ok(newest(mirror).await?.proved_by(proof))
        }
        Some(fresh) = compared => Ok(fresh),
    }
}

async fn become_consistent(mirror: &Mirror, scope: &Scope, otherwise: Otherwise) -> Result<Fresh, NotFresh> {
    // Boxed because these futures are large and most requests need no proof.
    let proved = tokio::select! {
        biased;
        proved = Box::pin(prove(mirror, scope)) => proved,
        () = Box::pin(time_is_up(mirror, scope, otherwise)) => None,
    };
    proved.ok_or_else(|| unproved(otherwise))
}

/// Resolves when a proof that starts now times out.
async fn time_is_up(mirror: &Mirror, scope: &Scope, otherwise: Otherwise) {
    let latest = Instant::now() + REVISION_LIMIT;
    match otherwise {
        Otherwise::Upstream => sleep(mirror.proofs().timeout()).await,
        Otherwise::UpstreamIfSmall => {
            sleep(mirror.proofs().timeout()).await;
            if timeout_at(latest, is_small(mirror, scope)).await == Ok(false) {
                sleep_until(latest).await;
            }
        }
        Otherwise::Nobody => sleep_until(latest).await,
    }
}

/// Whether upstream has reached `wanted`, a revision beyond the mirror's. `None` if the probe fails or times
/// out. Revisions up to the highest proved one need no probe.
pub async fn is_reached_upstream(mirror: &Mirror, wanted: ResourceVersion) -> Option<bool> {
    if mirror.highest_proved() >= wanted {
        return Some(true);
    }
    let newest = tokio::time::timeout(REVISION_LIMIT, mirror.feed().newest(false)).await.ok().flatten()?;
    mirror.record_proved(newest);
    Some(newest >= wanted)
}

/// Proves a state that includes every write completed before this call. `None` if the feed cannot probe.
async fn prove(mirror: &Mirror, scope: &Scope) -> Option<Fresh> {
    let ticking = Ticking::of(mirror);
    let mut came = pin!(ticking.came());
    let fresh = tokio::select! {
        biased;
        () = &mut came => newest(mirror).await.ok()?.proved_by(Proof::Tick),
        fresh = by_question(mirror, scope, &ticking) => fresh?,
    };
    match fresh.proof {
        Some(proof) => Some(fresh.proved_by(ticking.credit(proof, came).await)),
        None => Some(fresh),
    }
}

/// Proves freshness by revision and, for a small scope, concurrently by comparison. A mirror that is expected
/// to need the comparison sends only that at first: the first probe makes upstream request progress from
/// storage, and after any write in between, a second probe waits 100 ms for the next request.
async fn by_question(mirror: &Mirror, scope: &Scope, ticking: &Ticking<'_>) -> Option<Fresh> {
    let asked = asked(mirror, scope).await;
    let head_start = match mirror.fanout().activity() {
        // The response for a single object includes upstream's revision.
        _ if asked.name.is_some() => Duration::ZERO,
        Activity::Busy => BUSY_BY_ITSELF,
        Activity::Quiet if mirror.newest().is_some_and(|newest| newest < mirror.highest_proved()) => {
            Duration::ZERO
        }
        Activity::Quiet if scope.name.is_some() => Duration::ZERO,
        Activity::Quiet => QUIET_BY_ITSELF,
    };
    let (known, uncompared) = (OnceCell::new(), Notify::new());
    let comparable = async || known.get_or_init(|| comparable(mirror, scope, &asked)).await.as_ref();
    let compared = async {
        if !head_start.is_zero() {
            sleep(head_start).await;
        }
        let compared = comparable().await?;
        if compared.name.is_none() {
            // While a tick is in flight, defer a multi-object comparison until the tick proves slow.
            ticking.is_over().await;
        }
        by_comparison(mirror, (scope, compared), ResourceVersion::ZERO).await
    };
    let come = async {
        let is_compared_first = head_start.is_zero() && comparable().await.is_some();
        if is_compared_first {
            let _ = timeout_at(Instant::now() + COMPARISON_ALONE, uncompared.notified()).await;
        }
        let revision = mirror.feed().newest(false).await?;
        if let Some(fresh) = come_by_itself(mirror, revision, head_start).await {
            return Some(fresh);
        }
        if !is_compared_first
            && comparable().await.is_some()
            && let Some(fresh) = come_by_itself(mirror, revision, BESIDE_COMPARISON).await
        {
            return Some(fresh);
        }
        bring_to(mirror, revision, ticking).await?;
        Some(newest(mirror).await.ok()?.proved_by(Proof::CatchUp))
    };
    either(come, compared.inspect(|_| uncompared.notify_one())).await
}

/// Returns the first `Some`, or `None` if both fail. Upstream may reject one probe and serve the other.
async fn either(
    one: impl Future<Output = Option<Fresh>>,
    other: impl Future<Output = Option<Fresh>>,
) -> Option<Fresh> {
    let (mut one, mut other) = (pin!(one), pin!(other));
    tokio::select! {
        biased;
        fresh = &mut one => match fresh {
            Some(fresh) => Some(fresh),
            None => other.await,
        },
        fresh = &mut other => match fresh {
            Some(fresh) => Some(fresh),
            None => one.await,
        },
    }
}

async fn come_by_itself(mirror: &Mirror, revision: ResourceVersion, limit: Duration) -> Option<Fresh> {
    timeout_at(Instant::now() + limit, mirror.reached(revision)).await.ok()?;
    Some(newest(mirror).await.ok()?.proved_by(Proof::Revision))
}

/// Waits for `revision`, and triggers a catch-up unless a tick gets there first. `None` if the feed cannot
/// probe.
async fn bring_to(mirror: &Mirror, revision: ResourceVersion, ticking: &Ticking<'_>) -> Option<()> {
    tokio::select! {
        biased;
        () = mirror.reached(revision) => {}
        () = ticking.is_over() => {
            // Wait for the original revision, not this probe's: the catch-up that it triggers covers both.
            let newest = mirror.feed().newest(true).await?;
            mirror.record_proved(newest);
            mirror.reached(revision).await;
        }
    }
    Some(())
}

async fn newest(mirror: &Mirror) -> Result<Fresh, NotFresh> {
    let at = mirror.wait_for_newest().await.ok_or(NotFresh::Pass(PassReason::Loading))?;
    Ok(Fresh::at(at))
}

/// Waits up to 3 s, like upstream, for the mirror to reach `wanted`. On timeout, passes the request through
/// if upstream is known to have reached it, and otherwise returns upstream's 504.
pub async fn come_to(mirror: &Mirror, wanted: ResourceVersion) -> Result<(), NotFresh> {
    come_by(mirror, wanted).await.map(drop)
}

/// Like [`come_to`], but also returns the proof.
async fn come_by(mirror: &Mirror, wanted: ResourceVersion) -> Result<Proof, NotFresh> {
    let deadline = Instant::now() + REVISION_LIMIT;
    if mirror.newest().is_some_and(|newest| newest >= wanted) {
        return Ok(Proof::CatchUp);
    }
    let ticking = Ticking::of(mirror);
    let mut came = pin!(ticking.came());
    let mut reached = pin!(async {
        // Ignore a failed probe: the mirror may still reach the revision.
        let _ = bring_to(mirror, wanted, &ticking).await;
        mirror.reached(wanted).await;
    });
    let is_reached = timeout_at(deadline, async {
        tokio::select! {
            biased;
            () = &mut reached => return,
            () = &mut came => {}
        }
        // Upstream itself may not have reached the revision yet.
        reached.await;
    });
    if is_reached.await.is_ok() {
        return Ok(ticking.credit(Proof::CatchUp, came).await);
    }
    if mirror.highest_proved() >= wanted {
        // Upstream has reached the revision, so it can serve the request.
        return Err(NotFresh::Pass(PassReason::Freshness));
    }
    let current = mirror.newest().unwrap_or_default();
    Err(NotFresh::Refuse(Box::new(Status::too_large_resource_version(wanted, current))))
}

fn unproved(otherwise: Otherwise) -> NotFresh {
    match otherwise {
        Otherwise::Upstream | Otherwise::UpstreamIfSmall => NotFresh::Pass(PassReason::Freshness),
        Otherwise::Nobody => {
            let message = "the mirror could not prove in time that it is fresh";
            NotFresh::Refuse(Box::new(Status::timeout(message, 1)))
        }
    }
}
