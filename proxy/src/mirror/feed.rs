//! The proxy's client for a mirror's feed, which runs in this process or on a shard node.
//!
//! Nodes do not elect a feed. They are tried in the rendezvous order that subscribers use, and a node without
//! a feed returns an error. One feed's response says nothing about another feed's apiserver instance, so
//! responses are never combined.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::watch;
use tonic::Request;
use tracing::debug;
use weir_core::interest::Scope;
use weir_core::mirror::MirrorFacts;
use weir_core::{History, MirrorId, ResourceVersion, rendezvous};
use weir_proto::feed::{Entry, Proof, Prove};
use weir_proto::{extensions, wire};
use weir_shard_node::feed::consistency::Comparison;
use weir_shard_node::feed::freshness::scope::{self, Detail, ScopeContent};
use weir_shard_node::feed::handle::FeedHandle;

use crate::peers::Peers;
use crate::peers::peer::Peer;

/// The timeout of a proof request to one node. Callers may give up or pass through sooner.
const PROVE_RPC_TIMEOUT: Duration = Duration::from_secs(3);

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

impl Feed {
    /// Upstream's newest revision, probed on the feed's apiserver instance after this call started. `None` if
    /// the probe fails. With `catch_up`, the feed also works to reach that revision.
    pub async fn newest(&self, catch_up: bool) -> Option<ResourceVersion> {
        match self {
            Self::Local(feed) => feed.newest(catch_up).await,
            Self::Remote(feed) => {
                let prove = Prove { wants_catch_up: catch_up, ..feed.base_request() };
                Some(feed.prove(prove, Request::new).await?.revision)
            }
        }
    }

    /// See [`FeedHandle::is_verified`]. It costs upstream nothing, except that an older node sends a probe.
    pub(crate) async fn is_verified(&self) -> bool {
        match self {
            Self::Local(feed) => feed.is_verified(),
            Self::Remote(feed) => {
                feed.prove(feed.base_request(), extensions::verified_request).await.is_some()
            }
        }
    }

    /// Upstream's current content of a scope. `None` if the probe fails or the scope is too large to compare.
    pub async fn scope(&self, scope: Scope, detail: Detail) -> Option<Arc<ScopeContent>> {
        match self {
            Self::Local(feed) => feed.scope(scope, detail).await,
            Self::Remote(feed) => {
                let prove = Prove { scope, wants_digests: detail == Detail::Bytes, ..feed.base_request() };
                feed.content(prove, None).await
            }
        }
    }

    /// The metadata of `part`, from a probe of `scope` that is shared by the callers for all its parts.
    pub async fn part(&self, scope: Scope, part: &Scope) -> Option<Arc<ScopeContent>> {
        self.sized_part(scope, part, None).await
    }

    /// Like [`Feed::part`], but cheaper for upstream if `scope` has about `expected_objects`.
    pub(crate) async fn sized_part(
        &self,
        scope: Scope,
        part: &Scope,
        expected_objects: Option<usize>,
    ) -> Option<Arc<ScopeContent>> {
        let part = (scope != *part).then_some(part);
        let content = match self {
            Self::Local(feed) => feed.sized_scope(scope, Detail::Metadata, expected_objects).await?,
            Self::Remote(feed) => {
                let prove = Prove { scope, part: part.cloned(), ..feed.base_request() };
                feed.content(prove, expected_objects).await?
            }
        };
        Some(part.map(|part| Arc::new(content.within(part))).unwrap_or(content))
    }

    /// The revision of a tick written after this call started. `None` if the feed cannot tick.
    pub async fn tick(&self) -> Option<ResourceVersion> {
        match self {
            Self::Local(feed) => feed.tick().await,
            Self::Remote(feed) => {
                let proof = feed.prove(Prove { wants_tick: true, ..feed.base_request() }, Request::new).await;
                if proof.is_none() {
                    feed.can_tick.store(false, Ordering::Relaxed);
                }
                Some(proof?.revision)
            }
        }
    }

    /// Whether the feed can tick. A remote feed reports this in its other responses, which avoids futile
    /// requests.
    pub fn can_tick(&self) -> bool {
        match self {
            Self::Local(feed) => feed.can_tick(),
            Self::Remote(feed) => feed.can_tick.load(Ordering::Relaxed),
        }
    }

    /// Invalidates `history`: each reachable feed starts a new one unless it already has.
    pub async fn invalidate(&self, history: History) {
        match self {
            Self::Local(feed) => feed.invalidate(history),
            Self::Remote(feed) => feed.invalidate(history).await,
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
    pub fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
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

    async fn content(&self, prove: Prove, expected_objects: Option<usize>) -> Option<Arc<ScopeContent>> {
        let to_request = |prove| extensions::prove_request(prove, expected_objects);
        let proof = self.prove(Prove { wants_entries: true, ..prove }, to_request).await?;
        let entries = proof.entries?.into_iter();
        let entries = entries.map(|Entry { key, uid, rv, digest }| scope::Entry { key, uid, rv, digest });
        Some(Arc::new(ScopeContent::whole(proof.revision, entries.collect())))
    }

    /// The nodes with a session.
    fn reachable(&self) -> Vec<Arc<Peer>> {
        self.peers.all().into_iter().filter(|peer| peer.slots().is_some()).collect()
    }

    /// The reachable nodes, in the order in which subscribers choose a feed.
    fn by_preference(&self) -> Vec<Arc<Peer>> {
        let peers = self.reachable();
        let order = rendezvous::order(peers.iter().map(|peer| peer.address().as_str()), &self.id);
        let find = |address: &str| peers.iter().find(|peer| peer.address().as_str() == address).cloned();
        order.into_iter().filter_map(find).collect()
    }

    /// The comparison of the first node that runs a feed and supports comparisons.
    async fn compare(&self) -> Option<Comparison> {
        for peer in self.by_preference() {
            let Ok(mut client) = peer.feed().await else { continue };
            let request = extensions::comparison_request(wire::Prove::from(&self.base_request()));
            let Ok(response) = client.prove(request).await else { continue };
            if let Some(report) = extensions::comparison_of(&response) {
                let revision = ResourceVersion::new(response.get_ref().revision);
                return Some(Comparison::new(report.history, revision, report.differing_replicas));
            }
        }
        None
    }

    /// Tries the nodes in rendezvous order until one returns a proof. `to_request` adds the gRPC metadata.
    async fn prove(
        &self,
        prove: Prove,
        to_request: impl Fn(wire::Prove) -> Request<wire::Prove>,
    ) -> Option<Proof> {
        for peer in self.by_preference() {
            let Some(response) = Box::pin(send_prove(&peer, to_request((&prove).into()))).await else {
                continue;
            };
            match Proof::try_from(response) {
                Ok(proof) if proof.entries.is_some() == prove.wants_entries => {
                    self.can_tick.store(proof.can_tick, Ordering::Relaxed);
                    return Some(proof);
                }
                Ok(_) => return None,
                Err(error) => debug!(address = %peer.address(), %error, "cannot decode a node's proof"),
            }
        }
        None
    }

    /// Invalidates `history` on all nodes, since they may follow different feeds. Nodes without a feed ignore
    /// it.
    async fn invalidate(&self, history: History) {
        let prove = Prove { doubted: Some(history), ..self.base_request() };
        join_all(self.reachable().iter().map(|peer| send_prove(peer, Request::new((&prove).into())))).await;
    }
}

/// Sends a proof request to one node.
async fn send_prove(peer: &Peer, prove: Request<wire::Prove>) -> Option<wire::Proof> {
    let request = async {
        let mut client = peer.feed().await.ok()?;
        let response = client.prove(prove).await;
        response
            .map_err(|status| debug!(address = %peer.address(), %status, "proof request to a node failed"))
            .ok()
    };
    Some(tokio::time::timeout(PROVE_RPC_TIMEOUT, request).await.ok()??.into_inner())
}
