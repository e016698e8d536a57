//! Serves watches: waits for a reloading mirror, and reads the initial events upstream if necessary.
//!
//! A watch whose proof does not arrive in time takes its initial events from a list at the apiserver, and its
//! later events from the mirror. The whole watch is passed through in two cases: the apiserver refuses that
//! list, or the feed has been without a watch of its own and may have to list again.

use std::time::Duration;

use futures_util::FutureExt;
use tokio::time::{sleep, timeout};
use weir_core::Status;
use weir_core::options::{Freshness, ListAt, ListIntent, ListOptions};
use weir_core::selector::FieldSelector;

use super::MirrorRead;
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::freshness::ProofFallback;
use crate::freshness::scope::ReadScope;
use crate::freshness::upstream_list::UpstreamListSource;
use crate::handler::RequestContext;
use crate::handler::sharded::has_prefix;
use crate::handler::verdict::Verdict;
use crate::handler::watch::{WatchOutcome, WatchRequest};
use crate::mirror::proofs::PROOF_TIMEOUT;
use crate::pass::Pass;
use crate::response::body::{LongRunning, ProxyBody};
use crate::response::initial::InitialEvents;
use crate::response::{gzip, watch};
use crate::shards::item::Transfer;

/// The retry interval of a watch that waits for an emptied mirror to reload.
const RELOAD_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// How long a watch from below the first list waits to learn whether it has missed a change. It takes about 1 s.
const GAP_TIMEOUT: Duration = Duration::from_secs(10);
/// The passthrough delays after which that watch is passed through if it can be, since a kind without a watch cache never
/// tells. A watch that arrives during the read of a later revision needs two.
const GAP_DELAY_FACTOR: u32 = 3;

impl MirrorRead<'_> {
    pub(super) async fn watch(&self, scope: &ReadScope, options: &ListOptions) -> Result<Verdict, Status> {
        let RequestContext { parts, request, guard, .. } = self.context;
        let interest = &scope.interest;
        if let Err(rejection) = guard.register_interest(parts, &request.resource, interest) {
            return Ok(self.reject(Pass::TooManySelectors, rejection));
        }
        let request = WatchRequest { mirror: &self.mirror, interest, options, drain: &self.proxy.drain };
        let mut outcome = match self.start_directly(scope, &request).await {
            Some(outcome) => outcome,
            None => self.start(scope, &request).await?,
        };
        if let WatchOutcome::Pass(pass) = outcome
            && self.mirror.kind_facts().has_optional_mirror
        {
            return Ok(Verdict::free(self.with_missing_shard(pass)));
        }
        if self.is_reloading(&outcome) {
            outcome = tokio::select! {
                biased;
                outcome = Box::pin(self.start_once_loaded(scope, &request)) => outcome?,
                permit = Box::pin(self.proxy.permit_while_loading(self.context, &self.mirror.spec().id)) => {
                    let pass = self.with_missing_shard(Pass::Loading);
                    return Ok(match permit {
                        Ok(permit) => Verdict::admitted(pass, permit),
                        Err(rejection) => self.reject(pass, rejection),
                    });
                }
            };
        }
        if matches!(outcome, WatchOutcome::Pass(Pass::TooOld)) {
            let delay = sleep(GAP_DELAY_FACTOR * self.proxy.options.passthrough_delay);
            tokio::select! {
                biased;
                is_known = Box::pin(self.learn_gap(&request)) => if is_known {
                    outcome = Box::pin(self.start(scope, &request)).await?;
                },
                Some(permit) = Box::pin(delay.then(|()| self.permit_below_floor())) => {
                    return Ok(Verdict::admitted(Pass::TooOld, permit));
                }
            }
        }
        Ok(self.verdict_of(outcome, scope, options).await)
    }

    /// Builds the response of a watch, unless it is passed through or rejected.
    async fn verdict_of(&self, outcome: WatchOutcome, scope: &ReadScope, options: &ListOptions) -> Verdict {
        let RequestContext { parts, guard, .. } = self.context;
        let mut is_compressed = false;
        let (body, proof) = match outcome {
            WatchOutcome::Served(mut plan, proof) => {
                if plan.initial.as_ref().is_some_and(InitialEvents::is_from_mirror) {
                    self.count_unscanned_scope(scope).await;
                }
                plan.frames.set_clock(self.proxy.passthrough.clock());
                // A program behind a prefix knows nothing of weir, so it gets the apiserver's coding.
                let has_shard_selector = scope.interest.shard.is_some() && !has_prefix(parts);
                let is_streamed_list = options.streams_list() && plan.is_streamed_list();
                let cache = self.gzip_segments().filter(|_| is_streamed_list || has_shard_selector);
                is_compressed = cache.is_some();
                (watch::watch(*plan, guard, cache, &parts.extensions), proof)
            }
            WatchOutcome::Over => (ProxyBody::none(), None),
            WatchOutcome::Failed(status) => (watch::error(self.mirror.spec(), &status), None),
            WatchOutcome::Pass(Pass::TooOld) => {
                if let Some(permit) = Box::pin(self.permit_below_floor()).await {
                    return Verdict::admitted(Pass::TooOld, permit);
                }
                let from = options.resource_version.parse().unwrap_or_default();
                let floor = self.mirror.window().map_or_default(|window| window.floor);
                (watch::error(self.mirror.spec(), &Status::watch_too_old(from, floor)), None)
            }
            WatchOutcome::Pass(pass) => {
                return Verdict::declined(pass, self.context.request, ListSize::Small);
            }
            WatchOutcome::Rejected(rejection) => return self.reject(Pass::Freshness, rejection),
        };
        let shard = scope.interest.shard.as_ref().map(ToString::to_string);
        let body = self.limit_to_permit(body, &scope.interest);
        let mut response = self.respond(body, is_compressed, shard.as_deref(), proof);
        response.extensions_mut().insert(LongRunning { is_watch: true });
        Verdict::Respond(response)
    }

    /// The permit for a watch that has missed changes below its mirror's floor. `None` if it gets 410 instead.
    ///
    /// Upstream's watch cache reaches further back than a young mirror, and clients such as `kubectl get --watch`
    /// fail on 410. Only the rest of a large herd gets it, and relists from the mirror at no cost to upstream.
    async fn permit_below_floor(&self) -> Option<FallbackPermit> {
        if self.proxy.needs_mirror(self.context).await {
            return None;
        }
        self.proxy.flow_control.fallback.brief_watch(self.context.guard.client())
    }

    /// Starts a watch from a direct list. `None` if it needs none, may not have one, or upstream refuses the list,
    /// as for a caller who may only watch.
    async fn start_directly(&self, scope: &ReadScope, request: &WatchRequest<'_>) -> Option<WatchOutcome> {
        let list = request.options.watch_intent().ok()?.initial_list()?;
        if request.has_unknown_columns() || !self.can_continue_upstream_list() {
            return None;
        }
        let permit = self.direct_permit(scope, &list).await?;
        let started = Box::pin(request.start_from_upstream(self.upstream_list(scope), permit));
        timeout(PROOF_TIMEOUT.min(self.context.time_left() / 2), started).await.ok()?.ok()?
    }

    /// Whether another attempt may succeed. The wait leaves upstream half of the client's `timeout`.
    async fn learn_gap(&self, request: &WatchRequest<'_>) -> bool {
        let wait = self.context.time_left() / 2;
        timeout(wait.min(GAP_TIMEOUT), request.learn_gap()).await == Ok(Some(()))
    }

    fn is_reloading(&self, outcome: &WatchOutcome) -> bool {
        matches!(outcome, WatchOutcome::Pass(Pass::Loading)) && !self.mirror.has_ended()
    }

    /// Starts a watch once its emptied mirror has reloaded. The caller sets the timeout.
    async fn start_once_loaded(
        &self,
        scope: &ReadScope,
        request: &WatchRequest<'_>,
    ) -> Result<WatchOutcome, Status> {
        loop {
            // Shards are emptied at different times, so one that looks loaded may still be reset.
            sleep(RELOAD_POLL_INTERVAL).await;
            self.mirror.loaded().await;
            let outcome = self.start(scope, request).await?;
            if !self.is_reloading(&outcome) {
                return Ok(outcome);
            }
        }
    }

    /// Starts a watch. If the mirror cannot prove freshness, only the initial events are read upstream, so that
    /// the watch does not stay there for hours. If that fails too, the proof gets a longer timeout.
    async fn start(&self, scope: &ReadScope, request: &WatchRequest<'_>) -> Result<WatchOutcome, Status> {
        let shares_segments = request.options.streams_list()
            && request.options.allow_watch_bookmarks
            && gzip::is_accepted(&self.context.parts.headers)
            && self.mirror.spec().id.representation.is_repeatable();
        let transfer = if shares_segments { Transfer::Entries } else { Transfer::Objects };
        match request.start(ProofFallback::UpstreamIfSmall, transfer, self.context.guard).await? {
            WatchOutcome::Pass(Pass::Freshness) if self.can_continue_upstream_list() => {}
            outcome => return Ok(outcome),
        }
        let list = ListIntent { at: ListAt::Latest(Freshness::Consistent), limit: None };
        let rejection = match self.upstream_list_permit(self.estimate_size(scope, &list).await) {
            Ok(permit) => {
                let started = tokio::select! {
                    biased;
                    listed = Box::pin(request.start_from_upstream(self.upstream_list(scope), permit)) => listed?,
                    proved = Box::pin(self.keep_proving(request, transfer)) => Some(proved),
                };
                match started {
                    Some(outcome) => return Ok(outcome),
                    None => None,
                }
            }
            Err(_) if self.mirror.kind_facts().has_optional_mirror => {
                return Ok(WatchOutcome::Pass(Pass::Freshness));
            }
            Err(rejection) => Some(rejection),
        };
        match (request.start(ProofFallback::None, transfer, self.context.guard).await?, rejection) {
            (outcome @ WatchOutcome::Served(..), _) => Ok(outcome),
            (_, Some(rejection)) => Ok(WatchOutcome::Rejected(rejection)),
            // Upstream has refused the list, as for a caller who may only watch.
            (_, None) => Ok(WatchOutcome::Pass(Pass::Freshness)),
        }
    }

    /// Starts a watch once a proof succeeds. The list for its initial events can hang at an apiserver that has lost
    /// etcd, while the feed moves to one that works.
    async fn keep_proving(&self, request: &WatchRequest<'_>, transfer: Transfer) -> WatchOutcome {
        loop {
            sleep(PROOF_TIMEOUT).await;
            let started = request.start(ProofFallback::None, transfer, self.context.guard).await;
            if let Ok(outcome @ WatchOutcome::Served(..)) = started {
                return outcome;
            }
        }
    }

    /// Whether the mirror is likely to have the events after a list from upstream. A feed that has been without a watch
    /// may have to list again, as after a restart of the apiservers, which would end the watch with 410.
    fn can_continue_upstream_list(&self) -> bool {
        self.outdated_for().is_none()
    }

    /// The upstream list that supplies a watch's initial events.
    fn upstream_list(&self, scope: &ReadScope) -> UpstreamListSource {
        let name = scope.interest.scope.name.as_ref();
        let by_name = name.map(|name| FieldSelector::equals("metadata.name", name).to_string());
        let parameter = |name| self.context.request.query.get(name).map(str::to_owned);
        let fields = by_name.or_else(|| parameter("fieldSelector"));
        let selectors = [("fieldSelector", fields), ("labelSelector", parameter("labelSelector"))];
        UpstreamListSource {
            passthrough: self.proxy.passthrough.clone(),
            client: self.context.parts.clone(),
            spec: self.mirror.spec().clone(),
            interest: scope.interest.clone(),
            selectors: selectors.into_iter().filter_map(|(name, value)| Some((name, value?))).collect(),
        }
    }
}
