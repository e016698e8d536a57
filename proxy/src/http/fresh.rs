//! How fresh an answer must be, and the proof of it. Two proofs, whichever comes first: by revision, when all shards have
//! come to one that upstream gave after the request came in, to a question or to a tick; by comparison, when the mirror holds
//! exactly the objects that upstream has in the scope now. Both are asked over the connection that feeds the mirror.
//!
//! That a stream is alive proves nothing, and neither does another instance's revision. Answers that name different revisions
//! are never combined.

mod comparison;

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt;
use tokio::sync::{Notify, OnceCell};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_core::interest::Scope;
use weir_core::options::Freshness;
use weir_core::{ResourceVersion, Slot, Status};

use self::comparison::{asked, by_comparison, comparable, is_small};
use super::ticking::Ticking;
use crate::hub::pace::Pace;
use crate::mirror::Mirror;
use crate::mirror::proofs::{Outcome, Proof};
use crate::passthrough::Passed;

/// How long a mirror may take to come to the revision by itself, before upstream is asked for more: a busy one until its next
/// events, a quiet one until upstream has said its revision, where it need not wait for its own storage, and what is on its way
/// is here. One that upstream was ahead of before still needs to be compared, and a question behind another one would have to wait.
const BUSY_BY_ITSELF: Duration = Duration::from_millis(20);
const QUIET_BY_ITSELF: Duration = Duration::from_millis(4);
/// How long a second watch is not asked for where what upstream holds is: it may be written just now, and upstream itself waits
/// up to 100 ms for its storage to say how far it is.
const BESIDE_COMPARISON: Duration = Duration::from_millis(150);
/// The same where nothing else was asked yet: until the scope's next question, and a wait of upstream's behind that.
const COMPARISON_ALONE: Duration = Duration::from_millis(250);
/// How long upstream itself waits for a revision.
const REVISION_LIMIT: Duration = Duration::from_secs(3);

/// Who could answer if the mirror cannot prove that it is fresh.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Otherwise {
    /// Upstream, which then is asked soon.
    Upstream,
    /// The same for the state that a watch begins with, unless the scope is too large to be compared. Then a catch-up is on its way
    /// for all who wait, and informers come in thousands and can wait a second: each would have upstream read the whole scope.
    UpstreamIfSmall,
    /// Nobody: the mirror has as long as upstream takes itself.
    Nobody,
}

/// The mirror is not fresh enough.
#[derive(Debug)]
pub enum NotFresh {
    /// Upstream has to answer.
    Pass(Passed),
    /// This is the answer.
    Refuse(Box<Status>),
}

/// A state that is fresh enough.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fresh {
    /// The revision at which the mirror is read.
    pub content: ResourceVersion,
    /// The revision that the scope's content is the state of. It is beyond `content` where a comparison proved it.
    pub label: ResourceVersion,
    /// What proved it, where it had to be fresh.
    pub proof: Option<Proof>,
    /// Where the one object of the scope is at `content`, if the proof has shown that.
    pub slot: Option<Slot>,
}

// === impl Fresh ===

impl Fresh {
    /// The state at a revision.
    pub fn at(revision: ResourceVersion) -> Self {
        Self { content: revision, label: revision, proof: None, slot: None }
    }

    fn proved_by(self, proof: Proof) -> Self {
        Self { proof: Some(proof), ..self }
    }
}

/// Waits until the mirror is fresh enough for what lies in the scope, and counts what proved it.
pub async fn reach(
    mirror: &Mirror,
    scope: &Scope,
    freshness: Freshness,
    otherwise: Otherwise,
) -> Result<Fresh, NotFresh> {
    let (began, pace) = (Instant::now(), mirror.fanout().pace());
    let reached = match freshness {
        Freshness::Any => return newest(mirror).await,
        Freshness::NotOlderThan(wanted) if mirror.newest().is_some_and(|newest| newest >= wanted) => {
            return newest(mirror).await;
        }
        Freshness::NotOlderThan(wanted) => Box::pin(become_as_new_as(mirror, scope, wanted)).await,
        Freshness::Consistent => become_consistent(mirror, scope, otherwise).await,
    };
    let outcome = match &reached {
        Ok(fresh) => fresh.proof.map(Outcome::Proved),
        Err(NotFresh::Pass(_)) => Some(Outcome::Passed),
        Err(NotFresh::Refuse(_)) => Some(Outcome::Refused),
    };
    if let Some(outcome) = outcome {
        mirror.proofs().count(outcome, pace, began.elapsed());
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
    // Boxed: large, and most requests need none.
    let proved = tokio::select! {
        biased;
        proved = Box::pin(prove(mirror, scope)) => proved,
        () = Box::pin(time_is_up(mirror, scope, otherwise)) => None,
    };
    proved.ok_or_else(|| unproved(otherwise))
}

/// Resolves when a proof that begins now is not waited for any longer.
async fn time_is_up(mirror: &Mirror, scope: &Scope, otherwise: Otherwise) {
    let latest = Instant::now() + REVISION_LIMIT;
    match otherwise {
        Otherwise::Upstream => sleep(mirror.proofs().limit()).await,
        Otherwise::UpstreamIfSmall => {
            sleep(mirror.proofs().limit()).await;
            if timeout_at(latest, is_small(mirror, scope)).await == Ok(false) {
                sleep_until(latest).await;
            }
        }
        Otherwise::Nobody => sleep_until(latest).await,
    }
}

/// Whether upstream has come to a revision beyond the mirror's; `None` where that cannot be known in time. What an answer of
/// this proxy was labelled with needs no question.
pub async fn is_reached_upstream(mirror: &Mirror, wanted: ResourceVersion) -> Option<bool> {
    if mirror.highest_proved() >= wanted {
        return Some(true);
    }
    let newest = tokio::time::timeout(REVISION_LIMIT, mirror.feed().newest(false)).await.ok().flatten()?;
    mirror.proved(newest);
    Some(newest >= wanted)
}

/// A state that holds everything that upstream had when this was called; `None` where the feed cannot ask.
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

/// The same without a tick's own answer: by revision, and by comparison beside it where the scope is small. A mirror that will
/// need the comparison asks for that alone at first: of two questions the first makes upstream ask its storage, and the second,
/// if anything was written in between, waits 100 ms for the next time.
async fn by_question(mirror: &Mirror, scope: &Scope, ticking: &Ticking<'_>) -> Option<Fresh> {
    let asked = asked(mirror, scope).await;
    let head_start = match mirror.fanout().pace() {
        // What upstream says of the object says its revision too.
        _ if asked.name.is_some() => Duration::ZERO,
        Pace::Busy => BUSY_BY_ITSELF,
        Pace::Quiet if mirror.newest().is_some_and(|newest| newest < mirror.highest_proved()) => {
            Duration::ZERO
        }
        Pace::Quiet if scope.name.is_some() => Duration::ZERO,
        Pace::Quiet => QUIET_BY_ITSELF,
    };
    let (known, uncompared) = (OnceCell::new(), Notify::new());
    let comparable = async || known.get_or_init(|| comparable(mirror, scope, &asked)).await.as_ref();
    let compared = async {
        if !head_start.is_zero() {
            sleep(head_start).await;
        }
        let compared = comparable().await?;
        if compared.name.is_none() {
            // Where a tick is under way, what would be read of many objects is not asked for until it takes long.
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

/// The first that comes to something; `None` once neither will. Upstream may refuse one question and answer the other.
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

/// Waits for the revision, and brings the feed to the present unless a tick does; `None` where the feed cannot ask.
async fn bring_to(mirror: &Mirror, revision: ResourceVersion, ticking: &Ticking<'_>) -> Option<()> {
    tokio::select! {
        biased;
        () = mirror.reached(revision) => {}
        () = ticking.is_over() => {
            // The answer to the second question is not needed: what it sets going brings the mirror to the first one's.
            let newest = mirror.feed().newest(true).await?;
            mirror.proved(newest);
            mirror.reached(revision).await;
        }
    }
    Some(())
}

async fn newest(mirror: &Mirror) -> Result<Fresh, NotFresh> {
    let at = mirror.newest_or_behind().await.ok_or(NotFresh::Pass(Passed::Loading))?;
    Ok(Fresh::at(at))
}

/// Waits until the mirror itself has come to a revision, as long as upstream would wait. Then upstream answers, if it is known to
/// be further than the mirror; else it is 504 in upstream's words.
pub async fn come_to(mirror: &Mirror, wanted: ResourceVersion) -> Result<(), NotFresh> {
    come_by(mirror, wanted).await.map(drop)
}

/// The same, and what brought it there.
async fn come_by(mirror: &Mirror, wanted: ResourceVersion) -> Result<Proof, NotFresh> {
    let deadline = Instant::now() + REVISION_LIMIT;
    if mirror.newest().is_some_and(|newest| newest >= wanted) {
        return Ok(Proof::CatchUp);
    }
    let ticking = Ticking::of(mirror);
    let mut came = pin!(ticking.came());
    let mut reached = pin!(async {
        // Whatever the answer: what counts is whether the mirror comes to the version.
        let _ = bring_to(mirror, wanted, &ticking).await;
        mirror.reached(wanted).await;
    });
    let is_reached = timeout_at(deadline, async {
        tokio::select! {
            biased;
            () = &mut reached => return,
            () = &mut came => {}
        }
        // Upstream may have yet to come to the version itself.
        reached.await;
    });
    if is_reached.await.is_ok() {
        return Ok(ticking.credit(Proof::CatchUp, came).await);
    }
    if mirror.highest_proved() >= wanted {
        // Upstream has come there, so it can answer.
        return Err(NotFresh::Pass(Passed::Freshness));
    }
    let current = mirror.newest().unwrap_or_default();
    Err(NotFresh::Refuse(Box::new(Status::too_large_resource_version(wanted, current))))
}

fn unproved(otherwise: Otherwise) -> NotFresh {
    match otherwise {
        Otherwise::Upstream | Otherwise::UpstreamIfSmall => NotFresh::Pass(Passed::Freshness),
        Otherwise::Nobody => {
            let message = "the mirror could not prove in time that it is fresh";
            NotFresh::Refuse(Box::new(Status::timeout(message, 1)))
        }
    }
}
