//! Serves lists: the fallback to upstream and the compaction check.

use std::future::pending;
use std::sync::Arc;

use tokio::time::sleep;
use weir_core::interest::{Interest, Scope};
use weir_core::message::ObjectCount;
use weir_core::options::{Freshness, ListAt, ListIntent, ListOptions, ListScope, PageLimit};
use weir_core::{RequestTarget, Status};

use super::MirrorRead;
use crate::flow_control::fallback::{FallbackPermit, ListSize};
use crate::freshness::scope::ReadScope;
use crate::freshness::{self, ProofFallback};
use crate::handler::list::{ListOutcome, ListRequest, exact_revision};
use crate::handler::verdict::Verdict;
use crate::pass::{Pass, PassReason};
use crate::response::list::ListStream;
use crate::shards::item::Transfer;

/// A page of up to so many objects travels whole from shard nodes, which takes one round trip.
const SHORT_PAGE_OBJECTS: u64 = 64;
/// The number of objects, or of bytes, at which a list takes so much of a healthy apiserver's memory that the fallback
/// limiter passes only one at a time.
const ONE_AT_A_TIME_OBJECTS: usize = 1_000;
const ONE_AT_A_TIME_BYTES: u64 = 64 << 20;

impl MirrorRead<'_> {
    /// Serves a list. If the proof times out and the fallback limiter is full, retries the mirror for 3 s.
    pub(super) async fn list(&self, scope: &ReadScope, options: &ListOptions) -> Result<Verdict, Status> {
        let request = self.context.request;
        let mut intent = options.list_intent(scope.list_scope)?;
        if !self.mirror.kind_facts().has_watch_cache {
            // Only a watch cache ignores the limit at `resourceVersion=0`.
            intent.limit = PageLimit::new(options.limit);
        }
        if let Some(at) = self.beyond_compaction(scope, &intent.at).await {
            intent.at = at;
        }
        if let Some(permit) = self.direct_permit(scope, &intent).await {
            return Ok(Verdict::direct(permit));
        }
        let is_sharded = scope.interest.shard.is_some();
        if !is_sharded && let Some(permit) = self.check_compaction(&intent).await {
            return Ok(Verdict::admitted(Pass::TooOld, permit));
        }
        let verdict = tokio::select! {
            biased;
            verdict = self.list_from_mirror(scope, &intent, ProofFallback::Upstream) => verdict?,
            () = self.until_half_timeout(&intent) => Verdict::free(Pass::ShortTimeout),
        };
        let Verdict::Pass(pass, _) = verdict else { return Ok(verdict) };
        let reason = pass.reason();
        if matches!(reason, PassReason::TooOld | PassReason::Freshness)
            && self.proxy.needs_mirror(self.context).await
        {
            return Err(if reason == PassReason::TooOld { request.too_old() } else { freshness::unproved() });
        }
        let size = self.estimate_size(scope, &intent).await;
        if reason != PassReason::Freshness || self.mirror.kind_facts().has_optional_mirror {
            return Ok(Verdict::declined(pass, request, size));
        }
        let rejection = match self.upstream_list_permit(size) {
            Ok(permit) => return Ok(Verdict::admitted(pass, permit)),
            Err(rejection) => rejection,
        };
        match self.list_from_mirror(scope, &intent, ProofFallback::None).await {
            Ok(verdict @ Verdict::Respond(_)) => Ok(verdict),
            _ => Ok(self.reject(pass, rejection)),
        }
    }

    /// Stops waiting for the proof after half of the client's `timeout`, so that upstream still has time to respond.
    async fn until_half_timeout(&self, intent: &ListIntent) {
        let limit = self.context.time_left() / 2;
        let is_short = !limit.is_zero() && limit < self.mirror.proofs().timeout();
        if is_short && matches!(intent.at, ListAt::Latest(Freshness::Consistent)) {
            sleep(limit).await;
            if !self.proxy.needs_mirror(self.context).await {
                return;
            }
        }
        pending::<()>().await;
    }

    /// Probes whether upstream has compacted the requested revision. On 410, returns a permit to pass the
    /// list through, so that the client gets upstream's own error. Otherwise the mirror serves it if it can.
    async fn check_compaction(&self, intent: &ListIntent) -> Option<FallbackPermit> {
        let at = exact_revision(&intent.at).filter(|at| self.mirror.compaction().may_be_compacted(*at))?;
        let permit = self.upstream_list_permit(ListSize::Object).ok()?;
        let list = RequestTarget::from_escaped_path(self.context.parts.uri.path()).with_param("limit", 1);
        self.is_compacted(list, at).await?.then_some(permit)
    }

    /// Serves the list from the mirror, or returns the reason to pass it through.
    async fn list_from_mirror(
        &self,
        scope: &ReadScope,
        intent: &ListIntent,
        fallback: ProofFallback,
    ) -> Result<Verdict, Status> {
        let request = ListRequest {
            mirror: &self.mirror,
            interest: scope.interest.clone(),
            namespace: scope.namespace.as_deref(),
            list_scope: scope.list_scope,
            fallback,
        };
        let representation = self.mirror.spec().id.representation;
        // Read the facts first: facts learned during the read belong to a later state.
        let Some(facts) = self.mirror.facts() else {
            return Ok(Verdict::free(Pass::Loading));
        };
        if facts.has_unknown_list_fields && representation.has_columns() {
            return Ok(Verdict::free(Pass::Table));
        }
        // Upstream may ignore a shard selector.
        if facts.has_unknown_list_fields && scope.interest.shard.is_none() {
            return Ok(Verdict::free(Pass::UnknownListField));
        }
        let cache = self.gzip_segments().filter(|_| representation.is_repeatable() && !self.format.is_pretty);
        let is_long = intent.limit.is_none_or(|limit| limit.get() > SHORT_PAGE_OBJECTS);
        let transfer = if cache.is_some() && is_long { Transfer::Entries } else { Transfer::Objects };
        let (meta, items, proof) = match request.serve(intent, transfer, self.context.guard).await {
            ListOutcome::Served(meta, items, proof) => (meta, items, proof),
            ListOutcome::Pass(pass) => return Ok(Verdict::free(self.with_missing_shard(pass))),
            ListOutcome::Refuse(status) => return Err(status),
        };
        let clock = self.proxy.passthrough.clock();
        let list = ListStream::new(self.mirror.spec(), &facts, &meta, items, self.format, clock)
            .with_output(self.output());
        let (body, is_compressed) = match cache {
            Some(cache) => match list.compress(cache, intent.limit.is_some()).await {
                Ok(compressed) => compressed,
                Err(error) => {
                    return Ok(Verdict::free(
                        self.with_missing_shard(request.outside_window(error, meta.at)),
                    ));
                }
            },
            None => self.compress(list.body()).await,
        };
        self.count_unscanned_list(scope, intent, &meta).await;
        Ok(Verdict::Respond(self.respond(body, is_compressed, meta.shard.as_deref(), proof)))
    }

    /// Estimates a list's cost to upstream from the mirror's content.
    pub(super) async fn estimate_size(&self, scope: &ReadScope, intent: &ListIntent) -> ListSize {
        if scope.interest.scope.is_one_object(self.mirror.spec().is_namespaced) {
            return ListSize::Object;
        }
        let is_page = intent.limit.is_some_and(|limit| limit.get() < ONE_AT_A_TIME_OBJECTS as u64);
        let (false, ListScope::Collection, Some(newest)) = (is_page, scope.list_scope, self.mirror.newest())
        else {
            return ListSize::Small;
        };
        let scope = Scope { namespace: scope.namespace.clone(), name: None };
        let everything = Arc::new(Interest::all_of(scope));
        let counted = self.mirror.shards().count_from(&everything, newest, None, ONE_AT_A_TIME_OBJECTS).await;
        if counted.is_ok_and(is_large) { ListSize::Large } else { ListSize::Small }
    }
}

fn is_large(list: ObjectCount) -> bool {
    list.objects >= ONE_AT_A_TIME_OBJECTS || list.list_bytes >= ONE_AT_A_TIME_BYTES
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_is_large_by_its_objects_or_by_its_bytes() {
        for (objects, list_bytes, expected) in [
            (ONE_AT_A_TIME_OBJECTS - 1, ONE_AT_A_TIME_BYTES - 1, false),
            (ONE_AT_A_TIME_OBJECTS, 100_000, true),
            (64, ONE_AT_A_TIME_BYTES, true),
        ] {
            let list = ObjectCount { objects, list_bytes };
            assert_eq!(is_large(list), expected, "{list:?}");
        }
    }
}
