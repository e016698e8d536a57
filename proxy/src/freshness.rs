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
mod tick;
pub mod upstream_list;

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_core::interest::Scope;
use weir_core::options::Freshness;
use weir_core::{ResourceVersion, Slot, Status};

use self::comparison::{comparable, is_comparable, probe_scope, prove_by_comparison};
use self::tick::TickRequest;
use crate::hub::activity::Activity;
use crate::mirror::Mirror;
use crate::mirror::proofs::{Proof, ProofOutcome};
use crate::passthrough::PassReason;

/// How long a mirror may take to reach the revision unaided before weir sends further upstream requests. A
/// busy mirror waits for its next events; a quiet one for a probe that upstream answers without waiting for
/// storage, and for events in flight. A quiet mirror that is known to be behind gets no head start: it needs
/// a comparison, and a second probe would have to wait.
const BUSY_HEAD_START: Duration = Duration::from_millis(20);
const QUIET_HEAD_START: Duration = Duration::from_millis(4);
/// How long a catch-up watch is deferred while a comparison is in flight. After a recent write, upstream
/// itself waits up to 100 ms for a progress notification from storage.
const CATCH_UP_DELAY: Duration = Duration::from_millis(150);
/// How long the revision probe is deferred when the comparison goes first: until the scope's next probe, plus
/// upstream's wait for storage.
const REVISION_PROBE_DELAY: Duration = Duration::from_millis(250);
/// How long concurrent reads defer their second kind of probe, at least and at most. Their first one may wait
/// for a probe in flight and a pause of 200 ms, and sharing it saves nothing if each then sends the other
/// kind. The longest delay leaves time within the second that a kubelet waits for a config map.
const MIN_SHARED_PROBE_DELAY: Duration = Duration::from_millis(350);
const MAX_SHARED_PROBE_DELAY: Duration = Duration::from_millis(750);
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
pub async fn wait_until_fresh(
    mirror: &Mirror,
    scope: &Scope,
    freshness: Freshness,
    fallback: ProofFallback,
) -> Result<Fresh, NotFresh> {
    let (started, activity) = (Instant::now(), mirror.fanout().activity());
    let reached = match freshness {
        Freshness::Any => return newest(mirror).await,
        Freshness::NotOlderThan(wanted) if mirror.newest().is_some_and(|newest| newest >= wanted) => {
            return newest(mirror).await;
        }
        Freshness::NotOlderThan(wanted) => Box::pin(wait_until_not_older_than(mirror, scope, wanted)).await,
        Freshness::Consistent => wait_until_consistent(mirror, scope, fallback).await,
    };
    let outcome = match &reached {
        Ok(fresh) => fresh.proof.map(ProofOutcome::Proved),
        Err(NotFresh::Pass(_)) => Some(ProofOutcome::Passed),
        Err(NotFresh::Refuse(_)) => Some(ProofOutcome::Refused),
    };
    if let Some(outcome) = outcome {
        mirror.proofs().record(outcome, activity, started.elapsed());
    }
    reached
}

async fn wait_until_not_older_than(
    mirror: &Mirror,
    scope: &Scope,
    wanted: ResourceVersion,
) -> Result<Fresh, NotFresh> {
    let compared = async {
        let probed = comparable(mirror, scope, &probe_scope(mirror, scope).await).await?;
        prove_by_comparison(mirror, scope, &probed, wanted).await
    };
    tokio::select! {
        biased;
        reached = reach_revision(mirror, wanted) => {
            let proof = reached?;
            Ok(newest(mirror).await?.proved_by(proof))
        }
        Some(fresh) = compared => Ok(fresh),
    }
}

async fn wait_until_consistent(
    mirror: &Mirror,
    scope: &Scope,
    fallback: ProofFallback,
) -> Result<Fresh, NotFresh> {
    // Boxed because these futures are large and most requests need no proof.
    let proved = tokio::select! {
        biased;
        proved = Box::pin(prove(mirror, scope)) => proved,
        () = Box::pin(proof_timeout(mirror, scope, fallback)) => None,
    };
    proved.ok_or_else(|| match fallback {
        ProofFallback::Upstream | ProofFallback::UpstreamIfSmall => NotFresh::Pass(PassReason::Freshness),
        ProofFallback::Nobody => {
            let message = "the mirror could not prove in time that it is fresh";
            NotFresh::Refuse(Box::new(Status::timeout(message, 1)))
        }
    })
}

/// Resolves when a proof that starts now times out.
async fn proof_timeout(mirror: &Mirror, scope: &Scope, fallback: ProofFallback) {
    let latest = Instant::now() + REVISION_TIMEOUT;
    match fallback {
        ProofFallback::Upstream => sleep(mirror.proofs().timeout()).await,
        ProofFallback::UpstreamIfSmall => {
            sleep(mirror.proofs().timeout()).await;
            if timeout_at(latest, is_comparable(mirror, scope)).await == Ok(false) {
                sleep_until(latest).await;
            }
        }
        ProofFallback::Nobody => sleep_until(latest).await,
    }
}

/// Whether upstream has reached `wanted`, a revision beyond the mirror's. `None` if the probe fails or times
/// out. Revisions up to the highest proved one need no probe.
pub async fn is_reached_upstream(mirror: &Mirror, wanted: ResourceVersion) -> Option<bool> {
    if mirror.highest_proved() >= wanted {
        return Some(true);
    }
    let newest = tokio::time::timeout(REVISION_TIMEOUT, mirror.feed().newest(false)).await.ok().flatten()?;
    mirror.record_proved(newest);
    Some(newest >= wanted)
}

/// Proves a state that includes every write completed before this call. `None` if the feed cannot probe.
async fn prove(mirror: &Mirror, scope: &Scope) -> Option<Fresh> {
    let tick_request = TickRequest::new(mirror);
    let mut tick_reached = pin!(tick_request.reached());
    let fresh = tokio::select! {
        biased;
        () = &mut tick_reached => newest(mirror).await.ok()?.proved_by(Proof::Tick),
        fresh = prove_by_probe(mirror, scope, &tick_request) => fresh?,
    };
    let Some(proof) = fresh.proof else { return Some(fresh) };
    let proof = tick_request.credit(proof, tick_reached).await;
    // During a longer wait the feed may have reconnected, and read events of a restored etcd.
    if matches!(proof, Proof::CatchUp | Proof::Tick) && !mirror.feed().is_verified().await {
        return None;
    }
    Some(fresh.proved_by(proof))
}

/// Proves freshness by revision and, for a small scope, concurrently by comparison. A mirror that is expected
/// to need the comparison sends only that at first: the first probe makes upstream request progress from
/// storage, and after any write in between, a second probe waits 100 ms for the next request.
async fn prove_by_probe(mirror: &Mirror, scope: &Scope, tick_request: &TickRequest<'_>) -> Option<Fresh> {
    let guard = mirror.proofs().start();
    let shared_delay = shared_probe_delay(mirror.proofs().timeout());
    let probed = probe_scope(mirror, scope).await;
    let activity = mirror.fanout().activity();
    let head_start = head_start(mirror, activity, scope, &probed);
    let (comparable_cell, comparison_ended) = (OnceCell::new(), Notify::new());
    let revision_missed = Notify::new();
    let comparable =
        async || comparable_cell.get_or_init(|| comparable(mirror, scope, &probed)).await.as_ref();
    let compared = async {
        if !head_start.is_zero() {
            sleep(head_start).await;
        }
        if head_start == BUSY_HEAD_START && guard.has_concurrent_reads() {
            let _ = timeout_at(Instant::now() + shared_delay, revision_missed.notified()).await;
        }
        let compared = comparable().await?;
        if compared.scope.name.is_none() {
            // While a tick is in flight, defer a multi-object comparison until the tick proves slow.
            tick_request.deferral_ended().await;
        }
        prove_by_comparison(mirror, scope, compared, ResourceVersion::ZERO).await
    };
    let by_revision = async {
        let is_compared_first = head_start.is_zero() && comparable().await.is_some();
        if is_compared_first {
            let delay = if guard.has_concurrent_reads() { shared_delay } else { REVISION_PROBE_DELAY };
            let _ = timeout_at(Instant::now() + delay, comparison_ended.notified()).await;
        }
        // A quiet scope that is too large to compare usually needs a catch-up, so its first probe starts one.
        if activity == Activity::Quiet && !mirror.feed().can_tick() && comparable().await.is_none() {
            return prove_by_catch_up(mirror).await;
        }
        let revision = mirror.feed().newest(false).await?;
        if let Some(fresh) = reach_unaided(mirror, revision, head_start).await {
            return Some(fresh);
        }
        revision_missed.notify_one();
        if !is_compared_first
            && comparable().await.is_some()
            && let Some(fresh) = reach_unaided(mirror, revision, CATCH_UP_DELAY).await
        {
            return Some(fresh);
        }
        catch_up_to(mirror, revision, tick_request).await?;
        Some(newest(mirror).await.ok()?.proved_by(Proof::CatchUp))
    };
    let by_revision = by_revision.inspect(|_| revision_missed.notify_one());
    first_success(by_revision, compared.inspect(|_| comparison_ended.notify_one())).await
}

/// Sends one probe that also triggers a catch-up, and waits for its revision.
async fn prove_by_catch_up(mirror: &Mirror) -> Option<Fresh> {
    let before = mirror.newest();
    let revision = mirror.feed().newest(true).await?;
    mirror.record_proved(revision);
    mirror.reached(revision).await;
    let proof = if before >= Some(revision) { Proof::Revision } else { Proof::CatchUp };
    Some(newest(mirror).await.ok()?.proved_by(proof))
}

/// How long the revision probe runs alone before the comparison of `probed` starts.
fn head_start(mirror: &Mirror, activity: Activity, scope: &Scope, probed: &Scope) -> Duration {
    match activity {
        // The response for a single object includes upstream's revision.
        _ if probed.name.is_some() => Duration::ZERO,
        Activity::Busy => BUSY_HEAD_START,
        Activity::Quiet if mirror.newest().is_some_and(|newest| newest < mirror.highest_proved()) => {
            Duration::ZERO
        }
        Activity::Quiet if scope.name.is_some() => Duration::ZERO,
        Activity::Quiet => QUIET_HEAD_START,
    }
}

/// How long concurrent reads wait for their first kind of probe before they also send the other.
fn shared_probe_delay(proof_timeout: Duration) -> Duration {
    (proof_timeout / 4).clamp(MIN_SHARED_PROBE_DELAY, MAX_SHARED_PROBE_DELAY)
}

/// Returns the first `Some`, or `None` if both fail. Upstream may reject one probe and serve the other.
async fn first_success(
    one: impl Future<Output = Option<Fresh>>,
    other: impl Future<Output = Option<Fresh>>,
) -> Option<Fresh> {
    match select(pin!(one), pin!(other)).await {
        Either::Left((None, other)) => other.await,
        Either::Right((None, one)) => one.await,
        Either::Left((fresh, _)) | Either::Right((fresh, _)) => fresh,
    }
}

async fn reach_unaided(mirror: &Mirror, revision: ResourceVersion, limit: Duration) -> Option<Fresh> {
    timeout_at(Instant::now() + limit, mirror.reached(revision)).await.ok()?;
    Some(newest(mirror).await.ok()?.proved_by(Proof::Revision))
}

/// Waits for `revision`, and triggers a catch-up unless a tick gets there first. `None` if the feed cannot
/// probe.
async fn catch_up_to(
    mirror: &Mirror,
    revision: ResourceVersion,
    tick_request: &TickRequest<'_>,
) -> Option<()> {
    tokio::select! {
        biased;
        () = mirror.reached(revision) => {}
        () = tick_request.deferral_ended() => {
            // Await the probe even if the mirror reaches the revision meanwhile. After a break in contact the
            // feed withholds it, and the events that arrive may belong to a restored history.
            let newest = mirror.feed().newest(true).await?;
            mirror.record_proved(newest);
            // Wait for the original revision, not this probe's: the catch-up that it triggers covers both.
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
pub async fn wait_for_revision(mirror: &Mirror, wanted: ResourceVersion) -> Result<(), NotFresh> {
    reach_revision(mirror, wanted).await.map(drop)
}

/// Like [`wait_for_revision`], but also returns the proof.
async fn reach_revision(mirror: &Mirror, wanted: ResourceVersion) -> Result<Proof, NotFresh> {
    let deadline = Instant::now() + REVISION_TIMEOUT;
    if mirror.newest().is_some_and(|newest| newest >= wanted) {
        return Ok(Proof::CatchUp);
    }
    let tick_request = TickRequest::new(mirror);
    let mut tick_reached = pin!(tick_request.reached());
    let mut reached = pin!(async {
        // Ignore a failed probe: the mirror may still reach the revision.
        let _ = catch_up_to(mirror, wanted, &tick_request).await;
        mirror.reached(wanted).await;
    });
    let is_reached = timeout_at(deadline, async {
        tokio::select! {
            biased;
            () = &mut reached => return,
            () = &mut tick_reached => {}
        }
        // Upstream itself may not have reached the revision yet.
        reached.await;
    });
    if is_reached.await.is_ok() {
        return Ok(tick_request.credit(Proof::CatchUp, tick_reached).await);
    }
    if mirror.highest_proved() >= wanted {
        // Upstream has reached the revision, so it can serve the request.
        return Err(NotFresh::Pass(PassReason::Freshness));
    }
    let current = mirror.newest().unwrap_or_default();
    Err(NotFresh::Refuse(Box::new(Status::too_large_resource_version(wanted, current))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_short_proof_timeout_still_gets_the_second_proof() {
        for millis in [500, 1_000, 3_000, 60_000] {
            let timeout = Duration::from_millis(millis);
            assert!(shared_probe_delay(timeout) < timeout.min(Duration::from_secs(1)), "{millis}");
        }
    }
}
