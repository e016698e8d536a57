//! Runs the schedule of a proof: sends each step to the feed, waits until the mirror satisfies any response, and
//! verifies that the mirror's content is of that response's history.
//!
//! A read uses only a request that weir sent after the read arrived, since an earlier request could miss a
//! write. Reads that arrive while a request is in flight therefore share the next request.
//!
//! Events that arrive during the read's proof could come from a restored etcd, so weir checks their source.
//! They must come from the connection that answered the probe, or from a feed that has no comparison of
//! checksums pending. If they do not, weir repeats the proof once. If the second proof has the same fault,
//! the read is passed through.

use std::sync::OnceLock;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::OptionFuture;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use weir_core::ResourceVersion;
use weir_core::interest::Scope;
use weir_reads::rules::{RECENT_EVENT, next_event_wait};

use super::Fresh;
use super::comparison::Comparison;
use super::schedule::{Action, Lag, Schedule, Situation, Step};
use crate::hub::activity::Activity;
use crate::mirror::Mirror;
use crate::mirror::epoch::Epoch;
use crate::mirror::feed::{Probe, ProbeResponse};
use crate::mirror::proofs::{Proof, ProofGuard};

/// How long a tick's response may trail its event and still be credited with the proof.
const TICK_RESPONSE_GRACE: Duration = Duration::from_millis(5);
/// A proof whose history cannot be verified is repeated once, since the feed may only have changed connections.
const ATTEMPTS: usize = 2;

/// The proof of one read.
struct Driver<'a> {
    mirror: &'a Mirror,
    epoch: &'a Epoch,
    comparison: Option<Comparison<'a>>,
    wanted: Option<ResourceVersion>,
    guard: Option<ProofGuard>,
    /// The revision of the read's own probe.
    probed: OnceLock<ResourceVersion>,
    awaited: &'a AwaitedComparison,
}

/// Has its one permit taken while a read waits for upstream's part of a comparison of Events.
///
/// The read's timeout waits for that. A comparison is slow when the apiserver is, and passing all its reads through would give
/// that apiserver as many further lists of the same size. The handler bounds the whole wait.
pub(super) struct AwaitedComparison(Semaphore);

impl Default for AwaitedComparison {
    fn default() -> Self {
        Self(Semaphore::new(1))
    }
}

impl AwaitedComparison {
    /// Resolves with `timeout`, or else `after_response` later than a comparison that is under way by then.
    pub(super) async fn extend(&self, timeout: impl Future<Output = ()>, after_response: Duration) {
        timeout.await;
        if self.0.available_permits() == 0 {
            drop(self.0.acquire().await);
            sleep(after_response).await;
        }
    }
}

/// Returns a state at or after `wanted`, or without one at or after upstream's current revision. Only `scope`
/// needs to be fresh, if there is one. `None` if the feed cannot probe or etcd may have been restored. The caller sets
/// the timeout.
pub(super) async fn prove(
    mirror: &Mirror,
    epoch: &Epoch,
    scope: Option<&Scope>,
    wanted: Option<ResourceVersion>,
    awaited: &AwaitedComparison,
) -> Option<Fresh> {
    let guard = wanted.is_none().then(|| mirror.proofs().start());
    let is_lone = mirror.fanout().activity() == Activity::Quiet
        && !mirror.feed().can_tick()
        && guard.as_ref().is_some_and(|guard| !guard.has_concurrent_reads());
    let comparison =
        OptionFuture::from(scope.map(|scope| Comparison::new(mirror, epoch, scope, is_lone))).await;
    let driver = Driver { mirror, epoch, comparison, wanted, guard, probed: OnceLock::new(), awaited };
    for _ in 0..ATTEMPTS {
        let before = epoch.newest();
        let (fresh, response) = driver.run(before).await?;
        // A response vouches for equal content, and for all that the mirror had before the probe was sent.
        let is_covered = fresh.proof == Some(Proof::Comparison) || before >= Some(fresh.content);
        if wanted.is_some() || is_covered || driver.verify(fresh.content, &response?).await {
            return Some(fresh);
        }
    }
    None
}

/// Like [`prove`] for a busy mirror, with one prompt probe in place of the schedule.
pub(crate) async fn prove_promptly(mirror: &Mirror, epoch: &Epoch) -> Option<ResourceVersion> {
    let awaited = &AwaitedComparison::default();
    let driver = Driver {
        mirror,
        epoch,
        comparison: None,
        wanted: None,
        guard: None,
        probed: OnceLock::new(),
        awaited,
    };
    let before = epoch.newest();
    let response = mirror.feed().probe(Probe::Prompt, Some(epoch.history)).await?;
    let (fresh, _) = driver.wait_for(response.revision, None).await?;
    (before >= Some(fresh.content) || driver.verify(fresh.content, &response).await).then_some(fresh.content)
}

impl Driver<'_> {
    async fn schedule(&self, newest: Option<ResourceVersion>) -> Schedule {
        let comparison = self.comparison.as_ref();
        let is_behind = newest.is_some_and(|newest| newest < self.epoch.highest_proved());
        let lag = match self.mirror.fanout().activity() {
            _ if !self.mirror.kind_facts().has_watch_cache => {
                let expecting = comparison.filter(|_| self.mirror.has_advanced_within(RECENT_EVENT));
                let events = OptionFuture::from(expecting.map(Comparison::events)).await.flatten();
                Lag::NoBookmarks { event_wait: next_event_wait(events.unwrap_or_default()) }
            }
            _ if self.wanted.is_some() => Lag::Requested,
            Activity::Busy => Lag::Busy,
            Activity::Quiet if is_behind || comparison.is_some_and(Comparison::reads_one_name) => Lag::Behind,
            Activity::Quiet => Lag::Quiet,
        };
        let is_by_name = comparison.is_some_and(Comparison::probes_one_name);
        let timeout = self.mirror.proofs().timeout();
        let mut schedule = Schedule::new(Situation { lag, is_by_name, is_shared: false, timeout });
        if !self.mirror.feed().can_tick() {
            schedule.on_failure(Step::Tick);
        }
        // The scope's size decides a quiet mirror's first step. Other reads count it only if they get that far.
        if matches!(lag, Lag::Quiet | Lag::Behind) && self.probe_of(Step::Compare).await.is_none() {
            schedule.on_failure(Step::Compare);
        }
        schedule
    }

    /// Starts the steps as they are due, and returns the first result with the response that it rests on.
    async fn run(&self, before: Option<ResourceVersion>) -> Option<(Fresh, Option<ProbeResponse>)> {
        let mut schedule = self.schedule(before).await;
        let started = Instant::now();
        let mut requests = FuturesUnordered::new();
        let mut waits = FuturesUnordered::new();
        waits.extend(self.wanted.map(|wanted| self.wait_for(wanted, None)));
        let (fresh, response) = loop {
            schedule.situation.is_shared |= self.guard.as_ref().is_some_and(ProofGuard::has_concurrent_reads);
            let due = match schedule.poll(started.elapsed()) {
                Action::Start(step) => {
                    requests.push(async move { (step, self.send(step).await) });
                    continue;
                }
                Action::Wait(due) => due.map(|due| sleep_until(started + due)),
                Action::GiveUp => return None,
            };
            tokio::select! {
                biased;
                Some(result) = waits.next() => if let Some(result) = result {
                    break result;
                },
                Some((step, response)) = requests.next() => match response {
                    Some(response) => {
                        schedule.on_response(step, started.elapsed());
                        waits.push(self.wait_for(response.revision, Some(response)));
                    }
                    None => schedule.on_failure(step),
                },
                Some(()) = OptionFuture::from(due) => {}
                else => return None,
            }
        };
        if fresh.proof.is_some() {
            return Some((fresh, response));
        }
        if response.as_ref().is_some_and(|response| before >= Some(response.revision)) {
            return Some((fresh.proved_by(Proof::Revision), response));
        }
        let deadline = Instant::now() + TICK_RESPONSE_GRACE;
        while schedule.awaits_tick()
            && let Ok(Some((step, response))) = timeout_at(deadline, requests.next()).await
        {
            match (step, response) {
                (Step::Tick, Some(_)) => schedule.on_response(step, started.elapsed()),
                (Step::Tick, None) => break,
                _ => {}
            }
        }
        Some((fresh.proved_by(schedule.credited()), response))
    }

    async fn probe_of(&self, step: Step) -> Option<Probe> {
        match step {
            Step::Probe | Step::CatchUp => Some(Probe::Revision { catch_up: step == Step::CatchUp }),
            Step::Compare => self.comparison.as_ref()?.probe().await,
            Step::Tick => Some(Probe::Tick),
        }
    }

    /// Sends a step. A response from another history, or from before the wanted revision, is a failure.
    async fn send(&self, step: Step) -> Option<ProbeResponse> {
        let probe = self.probe_of(step).await?;
        let compared_events = match &probe {
            Probe::Scope { scope, .. }
                if scope.name.is_none() && !self.mirror.kind_facts().has_watch_cache =>
            {
                Some(scope.clone())
            }
            _ => None,
        };
        let fetch = self.mirror.feed().probe(probe, Some(self.epoch.history));
        let response = match compared_events {
            Some(scope) => {
                let _awaited = self.awaited.0.acquire().await;
                let needed = || self.wanted.or(self.probed.get().copied());
                Box::pin(self.epoch.event_scopes.comparison(scope.namespace.as_ref(), needed, fetch)).await?
            }
            None => fetch.await?,
        };
        self.probed.get_or_init(|| response.revision);
        self.epoch.record_proved(response.revision);
        (Some(response.revision) >= self.wanted).then_some(response)
    }

    /// Waits until the mirror reaches `revision` or has the response's content. `None` if it has lost a shard.
    async fn wait_for(
        &self,
        revision: ResourceVersion,
        response: Option<ProbeResponse>,
    ) -> Option<(Fresh, Option<ProbeResponse>)> {
        let content = response.as_ref().and_then(|response| response.content.as_ref());
        let fresh = if let Some((comparison, content)) = self.comparison.as_ref().zip(content) {
            comparison.wait_for(content).await
        } else {
            self.mirror.reached(revision).await;
            Fresh::at(self.epoch.wait_for_newest(revision).await?)
        };
        Some((fresh, response))
    }

    /// Whether the events that brought the shards to `at` are of the response's history. Those from the probe's
    /// own connection are. Any other may lead to a restored cluster, until its feed has compared the shards.
    async fn verify(&self, at: ResourceVersion, response: &ProbeResponse) -> bool {
        let mut sources = self.epoch.shards.sources(at);
        sources.retain(|source| Some(*source) != response.source);
        sources.is_empty() || self.mirror.feed().are_verified(sources, self.epoch.history).await
    }
}
