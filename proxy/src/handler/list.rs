//! Serves lists from a mirror: chooses the revision, reads the objects and paginates. A list that cannot be
//! served exactly is passed through.
//!
//! A protobuf list states its length first, so the shards are asked for the size of a long list. Buffering
//! the list to learn its length would take as much memory as the list that the client asks for.

use std::sync::Arc;

use weir_core::continue_token::{ContinueToken, KeySpelling, TokenVersion};
use weir_core::interest::{FieldTarget, FieldTerm, Interest, Scope};
use weir_core::message::{ShardReadError, SnapshotStart};
use weir_core::mirror::{Format, MirrorSpec};
use weir_core::options::{Freshness, ListAt, ListIntent, ListScope};
use weir_core::selector::LabelSelector;
use weir_core::{ObjectKey, ResourceVersion, Status};

use super::buffers::{open_reserved, reserve_page};
use crate::flow_control::RequestGuard;
use crate::freshness::{self, NotFresh, ProofFallback, Proved};
use crate::mirror::Mirror;
use crate::mirror::proofs::Proof;
use crate::mirror::remaining::PageStart;
use crate::pass::Pass;
use crate::response::list::{ListItems, ListMeta};
use crate::shards::item::Transfer;
use crate::shards::snapshot::Snapshot;

/// A protobuf list with fewer objects is read up front instead of being counted first.
const MIN_COUNTED_ITEMS: usize = 64;

/// The outcome of a list.
#[derive(Debug)]
pub(crate) enum ListOutcome {
    /// The list from the mirror, with its freshness proof if one was required.
    Served(ListMeta, ListItems, Option<Proof>),
    /// Pass the request through.
    Pass(Pass),
    /// Respond with this error.
    Refuse(Status),
}

/// A list request against a mirror.
#[derive(Debug)]
pub(crate) struct ListRequest<'a> {
    /// The mirror to read.
    pub(crate) mirror: &'a Mirror,
    /// The scope and selectors.
    pub(crate) interest: Arc<Interest>,
    /// The namespace that continue tokens are relative to.
    pub(crate) namespace: Option<&'a str>,
    /// Whether the list can match more than one object.
    pub(crate) list_scope: ListScope,
    /// The fallback if the mirror cannot prove freshness in time.
    pub(crate) fallback: ProofFallback,
}

/// The exact revision that a list requests, by `resourceVersionMatch=Exact` or a continue token.
pub(crate) fn exact_revision(at: &ListAt) -> Option<ResourceVersion> {
    match at {
        ListAt::Exact(at) => Some(*at),
        ListAt::Continue(token) => match token.rv {
            TokenVersion::At(at) => Some(at),
            TokenVersion::Latest => None,
        },
        ListAt::Latest(_) | ListAt::Stored(_) => None,
    }
}

/// The term that upstream looks up in an index: the node of pods, and only for the latest state.
pub(super) fn indexed_term<'a>(
    spec: &MirrorSpec,
    interest: &'a Interest,
    at: &ListAt,
) -> Option<&'a FieldTerm> {
    let is_pods = spec.id.resource.group.is_empty() && &*spec.id.resource.resource == "pods";
    if !is_pods || !matches!(at, ListAt::Latest(_)) {
        return None;
    }
    let node = spec.schema.table().fields().iter().position(|field| field.label == "spec.nodeName")?;
    interest.fields.iter().find(|term| term.target == FieldTarget::Field(node) && !term.is_negated)
}

impl From<NotFresh> for ListOutcome {
    fn from(not_fresh: NotFresh) -> Self {
        match not_fresh {
            NotFresh::Pass(pass) => Self::Pass(pass),
            NotFresh::Refuse(status) => Self::Refuse(*status),
        }
    }
}

impl ListRequest<'_> {
    /// Serves the list.
    pub(super) async fn serve(
        &self,
        intent: &ListIntent,
        transfer: Transfer,
        guard: &RequestGuard,
    ) -> ListOutcome {
        let (at, start) = match self.resolve_start(&intent.at).await {
            Ok(start) => start,
            Err(other) => return other,
        };
        let read = async {
            let shards = at.epoch.shards.with_transfer(transfer);
            let open = || shards.snapshot(&self.interest, at.fresh.content, start.clone());
            let mut snapshot = open_reserved(guard, open).await?;
            let Some(limit) = intent.limit else { return self.unpaginated(&at, start, snapshot).await };
            let limit = usize::try_from(limit.get()).unwrap_or(usize::MAX);
            reserve_page(guard, &mut snapshot, limit);
            let indexed = indexed_term(self.mirror.spec(), &self.interest, &intent.at);
            self.page(&at, start, snapshot, limit, indexed).await
        };
        read.await.map_or_else(
            |error| ListOutcome::Pass(self.outside_window(error, at.fresh.content)),
            |(meta, items)| ListOutcome::Served(meta, items, at.fresh.proof),
        )
    }

    /// Resolves the revision and start key.
    async fn resolve_start(&self, at: &ListAt) -> Result<(Proved, Option<SnapshotStart>), ListOutcome> {
        match at {
            ListAt::Latest(freshness) => Ok((self.newest(*freshness).await?, None)),
            ListAt::Exact(at) => Ok((self.exactly(*at).await?, None)),
            ListAt::Stored(at) => {
                self.check_stored(*at).await?;
                Ok((self.newest(Freshness::NotOlderThan(*at)).await?, None))
            }
            ListAt::Continue(token) => {
                let start = Some(self.start(token));
                match token.rv {
                    TokenVersion::At(at) => match self.exactly(at).await {
                        // An earlier page may have come from upstream, and the feed's probes may be failing.
                        Err(ListOutcome::Refuse(_))
                            if self.list_scope == ListScope::Collection && self.interest.shard.is_none() =>
                        {
                            Err(ListOutcome::Pass(Pass::NotReached))
                        }
                        proved => Ok((proved?, start)),
                    },
                    TokenVersion::Latest => Ok((self.newest(Freshness::Consistent).await?, start)),
                }
            }
        }
    }

    /// The newest state, once it is fresh enough.
    async fn newest(&self, freshness: Freshness) -> Result<Proved, ListOutcome> {
        Ok(freshness::prove(self.mirror, &self.interest.scope, freshness, self.fallback).await?)
    }

    /// Waits for the mirror to reach `at`, unless the comparison for an earlier page stands in.
    async fn exactly(&self, at: ResourceVersion) -> Result<Proved, ListOutcome> {
        if let Some(compared) = freshness::compared_state(self.mirror, &self.interest.scope, at) {
            return Ok(compared);
        }
        if self.list_scope == ListScope::Object {
            self.check_stored(at).await?;
        }
        Ok(freshness::prove_exact(self.mirror, at).await?)
    }

    /// Fails if the mirror must not wait for `at` to list a single object. Upstream reads that from storage,
    /// and refuses a future revision at once, so a list ahead of the mirror is passed through. With a shard
    /// selector that is impossible, and a probe tells whether the revision exists.
    async fn check_stored(&self, at: ResourceVersion) -> Result<(), ListOutcome> {
        let not_reached = || ListOutcome::Pass(Pass::NotReached);
        let epoch = self.mirror.epoch().ok_or_else(not_reached)?;
        if epoch.newest() >= Some(at) {
            return Ok(());
        }
        if self.interest.shard.is_none() {
            return Err(not_reached());
        }
        match freshness::is_reached_upstream(self.mirror, at).await.ok_or_else(not_reached)? {
            true => Ok(()),
            false => Err(ListOutcome::Refuse(Status::beyond_resource_version(at, epoch.highest_proved()))),
        }
    }

    fn start(&self, token: &ContinueToken) -> SnapshotStart {
        SnapshotStart::At(match self.namespace {
            Some(namespace) => format!("{namespace}/{}", token.start).into(),
            None => token.start.as_str().into(),
        })
    }

    /// An unpaginated list from `start`, streamed from a snapshot.
    async fn unpaginated(
        &self,
        at: &Proved,
        start: Option<SnapshotStart>,
        mut snapshot: Snapshot,
    ) -> Result<(ListMeta, ListItems), ShardReadError> {
        let meta = self.meta(at.fresh.label);
        let shards = &at.epoch.shards;
        if self.mirror.spec().id.representation.format() == Format::Json {
            return Ok((meta, ListItems::Rest(snapshot)));
        }
        if let Some(items) = snapshot.take_if_few(MIN_COUNTED_ITEMS).await? {
            return Ok((meta, ListItems::only(items, snapshot)?));
        }
        // A protobuf message is prefixed with its length.
        let counted = shards.count_from(&self.interest, at.fresh.content, start.as_ref(), usize::MAX).await?;
        Ok((meta, ListItems::Counted { first: Vec::new(), rest: snapshot, bytes: counted.list_bytes }))
    }

    /// A page of at most `limit` objects. It has a continue token if further objects of the scope match `indexed`,
    /// even if none matches the other selectors.
    async fn page(
        &self,
        at: &Proved,
        start: Option<SnapshotStart>,
        mut page: Snapshot,
        limit: usize,
        indexed: Option<&FieldTerm>,
    ) -> Result<(ListMeta, ListItems), ShardReadError> {
        let objects = page.next_items(limit, page.page_bytes()).await?;
        let mut meta = self.meta(at.fresh.label);
        // For a single object, upstream looks up one key and returns no continue token.
        let last = objects.get(limit - 1).filter(|_| self.list_scope != ListScope::Object);
        let Some(last) = last.map(|object| object.key().clone()) else {
            return Ok((meta, ListItems::only(objects, page)?));
        };
        let remaining = match self.interest.has_no_selector() {
            true => self.remaining(at, start.as_ref(), limit, &last).await?,
            false => self.count(at, Some(&SnapshotStart::Behind(last.clone())), indexed, 1).await?,
        };
        if remaining > 0 {
            let key = if self.namespace.is_some() { last.name() } else { last.as_str() };
            let spelling =
                if self.mirror.kind_facts().has_watch_cache { KeySpelling::Slash } else { KeySpelling::Bare };
            meta.continue_token = ContinueToken::after(key, at.fresh.label).encode(spelling);
            meta.remaining = self.interest.has_no_selector().then_some(remaining);
        }
        Ok((meta, ListItems::only(objects, page)?))
    }

    /// Computes `remainingItemCount` for a list without selectors: the count from the page's start, minus the
    /// page.
    async fn remaining(
        &self,
        at: &Proved,
        start: Option<&SnapshotStart>,
        limit: usize,
        last: &ObjectKey,
    ) -> Result<usize, ShardReadError> {
        let counts = self.mirror.remaining_counts();
        let cached = match start {
            None => Some(self.count(at, None, None, usize::MAX).await?),
            Some(start) => self.count_key(at, start).and_then(|key| counts.get(at.epoch.history, key)),
        };
        let remaining = match cached.map(|cached| cached.saturating_sub(limit)) {
            Some(remaining) if remaining > 0 => remaining,
            // Never infer the end of a list from a subtraction.
            Some(_) | None => {
                self.count(at, Some(&SnapshotStart::Behind(last.clone())), None, usize::MAX).await?
            }
        };
        let next = SnapshotStart::At(format!("{last}\0").into());
        if let Some(key) = self.count_key(at, &next).filter(|_| remaining > 0) {
            counts.insert(at.epoch.history, key, remaining);
        }
        Ok(remaining)
    }

    /// The remaining-count cache key of a page that starts at a continue token.
    fn count_key(&self, at: &Proved, start: &SnapshotStart) -> Option<PageStart> {
        let SnapshotStart::At(from) = start else { return None };
        Some(PageStart {
            at: at.fresh.label,
            namespace: self.interest.scope.namespace.clone(),
            from: from.clone(),
        })
    }

    /// Counts the scope's objects, ignoring all selectors but `term`. Counting may stop at `max`.
    async fn count(
        &self,
        at: &Proved,
        from: Option<&SnapshotStart>,
        term: Option<&FieldTerm>,
        max: usize,
    ) -> Result<usize, ShardReadError> {
        let scope = Scope { namespace: self.interest.scope.namespace.clone(), name: None };
        let fields = term.into_iter().cloned().collect();
        let counted = Arc::new(Interest::new(scope, LabelSelector::everything(), fields, None));
        Ok(at.epoch.shards.count_from(&counted, at.fresh.content, from, max).await?.objects)
    }

    fn meta(&self, at: ResourceVersion) -> ListMeta {
        let shard = self.interest.shard.as_ref().map(ToString::to_string);
        ListMeta { at, continue_token: String::new(), remaining: None, shard }
    }

    /// The reason to pass through a list that is outside the mirror's window, since upstream may be able to serve it.
    pub(super) fn outside_window(&self, error: ShardReadError, at: ResourceVersion) -> Pass {
        tracing::debug!(%error, %at, resource = %self.mirror.spec().id.resource, "list is outside the window");
        match error {
            ShardReadError::TooOld { .. } => Pass::TooOld,
            ShardReadError::NotReached { .. } => Pass::NotReached,
            ShardReadError::NotMine | ShardReadError::Empty => Pass::Loading,
        }
    }
}
