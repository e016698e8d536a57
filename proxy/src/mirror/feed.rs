//! The proxy's client for a mirror's feed, which runs in this process or on a shard node.
//!
//! Nodes do not elect a feed. The feeds that the nodes follow are tried first, and a node without
//! a feed returns an error. One feed's response says nothing about another feed's apiserver instance, so
//! responses are never combined.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::watch;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorFacts;
use weir_core::{History, MirrorId, ResourceVersion, SourceId};
use weir_proto::feed::{CompareResponse, Entry, FeedState, Prove, ProveRequest, ProveResponse};
use weir_proto::liveness::{FeedPhase, FeedReport};
use weir_shard_node::{Comparison, FeedHandle, ScopeEntry};
pub(crate) use weir_shard_node::{Detail, ScopeContent};

use crate::peers::Peers;
use crate::peers::peer::Peer;

/// How long a feed may take to compare a whole mirror. Upstream compacts the revision after about this time.
const COMPARISON_TIMEOUT: Duration = Duration::from_secs(300);

/// The feed of a mirror.
#[derive(Debug)]
pub enum Feed {
    /// In this process.
    Local(Arc<FeedHandle>),
    /// On one of the nodes.
    Remote(RemoteFeed),
}

/// The client for a feed on a shard node.
#[derive(Debug)]
pub struct RemoteFeed {
    peers: Arc<Peers>,
    id: MirrorId,
    facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
    /// Whether the feed could tick, according to its last response.
    can_tick: AtomicBool,
}

/// A request that the feed sends upstream.
#[derive(Debug)]
pub(crate) enum Probe {
    /// The newest revision. With `catch_up`, the feed also works to reach it.
    Revision { catch_up: bool },
    /// The newest revision, without the pause in which other probes gather callers.
    Prompt,
    /// The revision of a new tick.
    Tick,
    /// The content of `part`, from a list of `scope`, which is expected to have about so many `objects`.
    Scope { scope: Scope, part: Scope, detail: Detail, objects: Option<usize> },
}

/// Upstream's response to a [`Probe`].
#[derive(Clone, Debug)]
pub(crate) struct ProbeResponse {
    pub(crate) revision: ResourceVersion,
    pub(crate) content: Option<Arc<ScopeContent>>,
    /// The feed's connection when it was asked, if it had one.
    pub(crate) source: Option<SourceId>,
}

impl Feed {
    /// Whether a feed of the mirror is reading a list, or has just done so and has no working watch yet.
    pub(crate) fn is_listing(&self) -> bool {
        let is_listing = |report: &FeedReport| report.phase == FeedPhase::Listing;
        match self {
            Self::Local(feed) => is_listing(&feed.report()),
            Self::Remote(feed) => feed.peers.feed_reports(&feed.id).iter().any(is_listing),
        }
    }

    /// Whether the mirror has feeds, and all of them have lost their watch and have had no page of a list lately.
    pub(crate) fn is_reconnecting(&self) -> bool {
        let is_reconnecting =
            |report: &FeedReport| matches!(report.phase, FeedPhase::Connecting | FeedPhase::Failing);
        match self {
            Self::Local(feed) => is_reconnecting(&feed.report()),
            Self::Remote(feed) => {
                let reports = feed.peers.feed_reports(&feed.id);
                !reports.is_empty() && reports.iter().all(is_reconnecting)
            }
        }
    }

    /// Sends a probe to the feed's apiserver instance after this call started. `None` if it fails, or if the
    /// feed is not in `history`.
    pub(crate) async fn probe(&self, probe: Probe, history: Option<History>) -> Option<ProbeResponse> {
        let feed = match self {
            Self::Local(feed) => feed,
            Self::Remote(feed) => return Box::pin(feed.probe(probe, history)).await,
        };
        let source = feed.source();
        let (revision, content) = match probe {
            Probe::Revision { catch_up } => (feed.newest(catch_up).await?, None),
            Probe::Prompt => (feed.newest_promptly().await?, None),
            Probe::Tick => (feed.tick().await?, None),
            Probe::Scope { scope, part, detail, objects } => {
                let is_whole = scope == part;
                let content = feed.scope(scope, detail, objects).await?;
                (content.revision(), Some(if is_whole { content } else { Arc::new(content.within(&part)) }))
            }
        };
        history.is_none_or(|history| history == feed.history()).then_some(ProbeResponse {
            revision,
            content,
            source,
        })
    }

    /// Whether each of these connections is the current one of a feed that has verified `history`; see
    /// [`FeedHandle::is_verified`]. It costs upstream nothing.
    pub(crate) async fn are_verified(&self, mut sources: Vec<SourceId>, history: History) -> bool {
        match self {
            Self::Local(feed) if feed.is_verified() && feed.history() == history => {
                sources.retain(|source| Some(*source) != feed.source());
            }
            Self::Local(_) => {}
            Self::Remote(feed) => {
                let peers = feed.reachable();
                let mut responses = FuturesUnordered::new();
                for peer in &peers {
                    responses.push(peer.feed_status(&feed.id));
                }
                while !sources.is_empty()
                    && let Some(response) = responses.next().await
                {
                    if let Some(FeedState::Verified(verified)) = response.map(|status| status.state)
                        && verified.history == history
                    {
                        sources.retain(|source| *source != verified.proof.source);
                    }
                }
            }
        }
        sources.is_empty()
    }

    /// The current connection of each feed that is verified. It costs upstream nothing.
    pub(crate) async fn verified_sources(&self) -> Vec<SourceId> {
        match self {
            Self::Local(feed) => feed.source().filter(|_| feed.is_verified()).into_iter().collect(),
            Self::Remote(feed) => {
                let statuses = feed.peers.feed_statuses(&feed.id).await.into_iter();
                let sources = statuses.filter_map(|status| match status.state {
                    FeedState::Verified(verified) => Some(verified.proof.source),
                    FeedState::Absent | FeedState::Unverified => None,
                });
                sources.collect()
            }
        }
    }

    /// Upstream's newest revision, probed on the feed's apiserver instance after this call started. `None` if
    /// the probe fails. With `catch_up`, the feed also works to reach that revision.
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        Some(self.probe(Probe::Revision { catch_up }, None).await?.revision)
    }

    /// Upstream's current content of a scope. `None` if the probe fails or the scope is too large to compare.
    pub(crate) async fn scope(&self, scope: Scope, detail: Detail) -> Option<Arc<ScopeContent>> {
        self.probe(Probe::Scope { part: scope.clone(), scope, detail, objects: None }, None).await?.content
    }

    /// Whether the feed can tick. A remote feed reports this in its other responses, which avoids futile
    /// requests.
    pub(crate) fn can_tick(&self) -> bool {
        match self {
            Self::Local(feed) => feed.can_tick(),
            Self::Remote(feed) => feed.can_tick.load(Ordering::Relaxed),
        }
    }

    /// Invalidates `history`: each reachable feed starts a new one unless it already has.
    pub async fn invalidate(&self, history: History) {
        match self {
            Self::Local(feed) => feed.invalidate(history),
            Self::Remote(feed) => {
                feed.tell_all(Prove { invalid_history: Some(history), ..feed.base_request() }).await;
            }
        }
    }

    /// Asks each reachable feed to compare the mirror's bytes with upstream's; see [`FeedHandle::compare_bytes`].
    pub(crate) async fn compare_bytes(&self) {
        match self {
            Self::Local(feed) => feed.compare_bytes(),
            Self::Remote(feed) => feed.tell_all(Prove { compares_bytes: true, ..feed.base_request() }).await,
        }
    }

    /// Compares all keys, uids and revisions of the shards with upstream; `None` if no feed can.
    pub(crate) async fn compare(&self) -> Option<Comparison> {
        let comparison = async {
            match self {
                Self::Local(feed) => feed.compare().await,
                Self::Remote(feed) => feed.compare().await,
            }
        };
        tokio::time::timeout(COMPARISON_TIMEOUT, Box::pin(comparison)).await.ok()?
    }

    /// Subscribes to the details that responses copy from upstream.
    pub(crate) fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
        match self {
            Self::Local(feed) => feed.facts(),
            Self::Remote(feed) => feed.facts.clone(),
        }
    }
}

impl RemoteFeed {
    pub(super) fn new(
        peers: Arc<Peers>,
        id: MirrorId,
        facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
    ) -> Self {
        Self { peers, id, facts, can_tick: AtomicBool::new(false) }
    }

    fn base_request(&self) -> Prove {
        Prove::revision(self.id.clone())
    }

    /// The nodes with a session.
    fn reachable(&self) -> Vec<Arc<Peer>> {
        self.peers.all().into_iter().filter(|peer| peer.slots().is_some()).collect()
    }

    /// The comparison of the first node that runs a feed.
    async fn compare(&self) -> Option<Comparison> {
        for peer in self.peers.by_feed(&self.id) {
            let Ok(mut client) = peer.feed().await else { continue };
            let request = ProveRequest::Compare(self.id.clone()).to_request();
            let Ok(response) = client.prove(request).await else { continue };
            if let Ok(CompareResponse { compared, differing_replicas }) =
                CompareResponse::from_response(response)
            {
                return Some(Comparison::new(compared.history, compared.proof.revision, differing_replicas));
            }
        }
        None
    }

    /// Tries the nodes in turn until one responds.
    async fn probe(&self, probe: Probe, history: Option<History>) -> Option<ProbeResponse> {
        let base = self.base_request();
        let is_prompt = matches!(probe, Probe::Prompt);
        let (prove, expected_objects) = match probe {
            Probe::Prompt => (base, None),
            Probe::Revision { catch_up } => (Prove { wants_catch_up: catch_up, ..base }, None),
            Probe::Tick => (Prove { wants_tick: true, ..base }, None),
            Probe::Scope { scope, part, detail, objects } => {
                let part = (scope != part).then_some(part);
                let wants_digests = detail == Detail::Bytes;
                (Prove { scope, part, wants_entries: true, wants_digests, ..base }, objects)
            }
        };
        let request = ProveRequest::Probe { prove: prove.clone(), is_prompt, expected_objects };
        for peer in self.peers.by_feed(&self.id) {
            let Some(ProveResponse { proof, history: proven }) = peer.probe(&request).await else { continue };
            if history.is_some_and(|history| history != proven) {
                continue;
            }
            self.can_tick.store(proof.can_tick, Ordering::Relaxed);
            let content = proof.entries.map(|entries| {
                let entry = |Entry { key, uid, rv, digest }| ScopeEntry { key, uid, rv, digest };
                let content = ScopeContent::whole(proof.revision, entries.into_iter().map(entry).collect());
                Arc::new(prove.part.as_ref().map(|part| content.within(part)).unwrap_or(content))
            });
            let source = (proof.source != SourceId(0)).then_some(proof.source);
            let is_complete = content.is_some() == prove.wants_entries;
            return is_complete.then_some(ProbeResponse { revision: proof.revision, content, source });
        }
        self.can_tick.fetch_and(!prove.wants_tick, Ordering::Relaxed);
        None
    }

    /// Sends a request to all nodes, since they may follow different feeds. Nodes without a feed ignore it.
    async fn tell_all(&self, prove: Prove) {
        let request = ProveRequest::probe(prove);
        join_all(self.reachable().iter().map(|peer| peer.probe(&request))).await;
    }
}

/// Whether a node refuses a mirror for lack of memory, which its session reports as a missing permission.
pub(super) async fn any_node_lacks_memory(peers: &Peers, id: &MirrorId) -> bool {
    peers.feed_statuses(id).await.iter().any(|status| status.lacks_memory)
}
