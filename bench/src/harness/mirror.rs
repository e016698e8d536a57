//! An in-process mirror that benchmarks feed directly: real shards, merges and hubs, without a feed, upstream
//! or HTTP.

use std::sync::Arc;

use tokio::time::Instant;
use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, FeedMessage, ListChunk, ListId};
use weir_core::mirror::MirrorSpec;
use weir_core::{Object, ResourceVersion, SlotSet, SourceId, Statement, WindowBounds};
use weir_daemon::Lifecycle;
use weir_proxy::drain::Drain;
use weir_proxy::hub::fanout::Fanout;
use weir_proxy::hub::follow::HubFollower;
use weir_proxy::response::body::ProxyBody;
use weir_proxy::response::watch::{self, EventEncoder, WatchPlan};
use weir_proxy::shards::Shards;
use weir_proxy::shards::snapshot::Snapshot;
use weir_shard_node::shard::cell::ShardCell;

use crate::harness::pods::PodMirror;

/// Objects per list chunk, equal to a feed's page size.
pub const CHUNK: usize = 500;

/// Watch timeout, longer than any measurement.
const WATCH_TIMEOUT_SECONDS: u64 = 3_600;

/// One mirror.
#[derive(Clone, Debug)]
pub struct LocalMirror {
    /// Input for feed messages.
    pub feed: ManualFeed,
    /// The shards.
    pub nodes: Vec<Arc<ShardCell>>,
    /// Merges and hubs.
    pub fanout: Arc<Fanout>,
}

/// Stand-in for a feed: applies messages to each shard in turn, on the caller's task.
#[derive(Clone, Debug)]
pub struct ManualFeed {
    nodes: Vec<Arc<ShardCell>>,
    started: Instant,
}

impl ManualFeed {
    /// Applies a message to all shards.
    pub fn push(&self, message: &FeedMessage) {
        for node in &self.nodes {
            let applied = node.on_feed(message.narrowed(&node.slots()), self.started.elapsed());
            applied.expect("pushed messages are contiguous");
        }
    }
}

impl LocalMirror {
    /// Creates an empty mirror. Events are not delivered until [`LocalMirror::start`].
    pub fn new(shards: usize, bounds: WindowBounds) -> Self {
        let nodes: Vec<_> = (0..shards)
            .map(|index| Arc::new(ShardCell::new(SlotSet::of_shard(index, shards), bounds)))
            .collect();
        let fanout = Arc::new(Fanout::new(Shards::local(nodes.clone())));
        let feed = ManualFeed { nodes: nodes.clone(), started: Instant::now() };
        Self { feed, nodes, fanout }
    }

    /// Spawns the fan-out task.
    pub fn start(&self, lifecycle: &Lifecycle) {
        lifecycle.spawn_critical("fan-out", self.fanout.clone().run());
    }

    /// Waits until all shards have reached `at`.
    pub async fn reached(&self, at: ResourceVersion) {
        // The sender lives in the fan-out, so the channel cannot close.
        let _ = self.fanout.frontier().wait_for(|frontier| *frontier >= at).await;
    }

    /// Loads a list into the shards synchronously, without the fan-out task.
    pub fn fill(&self, at: ResourceVersion, objects: impl Iterator<Item = Arc<Object>>) {
        for message in list(at, objects) {
            for node in &self.nodes {
                node.on_feed(message.narrowed(&node.slots()), Default::default())
                    .expect("list chunks are contiguous");
            }
        }
    }

    /// The response body of a watch on `interest` from `after`, preceded by `initial` if given.
    pub fn watch_body(
        &self,
        pods: &PodMirror,
        interest: &Arc<Interest>,
        after: ResourceVersion,
        initial: Option<Snapshot>,
    ) -> ProxyBody {
        watch_body(&self.fanout, &pods.spec, interest, after, initial)
    }
}

/// Like [`LocalMirror::watch_body`], for any mirror.
pub fn watch_body(
    fanout: &Arc<Fanout>,
    spec: &Arc<MirrorSpec>,
    interest: &Arc<Interest>,
    after: ResourceVersion,
    initial: Option<Snapshot>,
) -> ProxyBody {
    watch::watch(WatchPlan {
        frames: EventEncoder::new(spec),
        initial: initial.map(Into::into),
        has_end_bookmark: false,
        follower: HubFollower::new(fanout.follow(interest), after, fanout.shards().history()),
        bookmarks: None,
        deadline: Instant::now() + std::time::Duration::from_secs(WATCH_TIMEOUT_SECONDS),
        turn: Drain::new().deadline(),
    })
}

/// Splits objects into list chunks, as a feed delivers them.
pub fn list(
    at: ResourceVersion,
    objects: impl Iterator<Item = Arc<Object>>,
) -> impl Iterator<Item = FeedMessage> {
    let mut objects = objects.peekable();
    let mut seq = 0;
    std::iter::from_fn(move || {
        if seq > 0 && objects.peek().is_none() {
            return None;
        }
        let part: Vec<_> = objects.by_ref().take(CHUNK).collect();
        let chunk = ListChunk { list: ListId(1), at, seq, is_last: objects.peek().is_none(), objects: part };
        seq += 1;
        Some(FeedMessage::List(chunk))
    })
}

/// A statement that puts `objects`, whose revisions must ascend from `after`.
pub fn puts(after: ResourceVersion, objects: impl IntoIterator<Item = Arc<Object>>) -> Statement<Change> {
    let changes = objects.into_iter().map(|object| Change { rv: object.rv(), kind: ChangeKind::Put, object });
    let changes: Vec<Change> = changes.collect();
    let to = changes.last().map_or(after, |change| change.rv);
    Statement::new(SourceId(1), after, to, changes).expect("the objects' revisions ascend")
}

pub use crate::compat::harness_mirror::*;
