//! The nodes of one mirror, followed as they come and go, and what they tell of it: its spec and facts are those of the first
//! node that has them, since all have them of upstream.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::sync::{Notify, watch};
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_core::{MirrorId, SlotSet};
use weir_proto::session::Unmirrored;

use crate::hub::fanout::Fanout;
use crate::link::Link;
use crate::merge::NodeIndex;
use crate::peers::Peers;
use crate::peers::peer::Peer;
use crate::peers::remote::RemoteMirror;

/// What a mirror is, once a node has told.
pub(super) type Spec = Option<Arc<MirrorSpec>>;

/// What the nodes tell of one mirror.
pub(super) struct Told {
    id: MirrorId,
    peers: Arc<Peers>,
    fanout: Arc<Fanout>,
    spec: watch::Sender<Spec>,
    facts: watch::Sender<Option<Arc<MirrorFacts>>>,
    /// A node said that it carries no such mirror, or another one.
    doubt: Notify,
    /// Nodes that carry the mirror as something else than it was.
    is_changed: AtomicBool,
}

// === impl Told ===

impl Told {
    pub(super) fn new(id: &MirrorId, peers: &Arc<Peers>, fanout: &Arc<Fanout>) -> Self {
        Self {
            id: id.clone(),
            peers: peers.clone(),
            fanout: fanout.clone(),
            spec: watch::Sender::new(None),
            facts: watch::Sender::new(None),
            doubt: Notify::new(),
            is_changed: AtomicBool::new(false),
        }
    }

    pub(super) fn spec(&self) -> watch::Receiver<Spec> {
        self.spec.subscribe()
    }

    pub(super) fn facts(&self) -> watch::Receiver<Option<Arc<MirrorFacts>>> {
        self.facts.subscribe()
    }

    /// Follows who is there and what they tell, until it is another mirror or none. Fails where one that is not ready cannot
    /// become so.
    pub(super) async fn follow(self, is_ready: impl Fn() -> bool) -> Result<(), Unmirrored> {
        let mut changed = self.peers.changed();
        let mut telling = FuturesUnordered::new();
        let mut known: BTreeSet<usize> = BTreeSet::new();
        loop {
            let peers = self.peers.all();
            for gone in known.iter().filter(|known| !peers.iter().any(|peer| peer.index() == **known)) {
                self.fanout.remove(NodeIndex(*gone));
            }
            for peer in peers.iter().filter(|peer| !known.contains(&peer.index())) {
                let mirror = peer.mirror(&self.id, self.fanout.wake());
                self.fanout.shards().add(NodeIndex(peer.index()), &Link::Remote(mirror.clone()));
                telling.push(self.listen(mirror));
            }
            known = peers.iter().map(|peer| peer.index()).collect();
            tokio::select! {
                biased;
                Ok(()) = changed.changed() => {}
                Some(()) = telling.next() => {}
                () = self.doubt.notified() => {
                    let refusal = self.fanout.shards().slots().iter().find_map(|shard| self.refusal(shard));
                    if let Some(reason) = refusal.filter(|_| !is_ready()) {
                        return Err(reason);
                    }
                    // What is left of a shard may be nodes that have no room for it.
                    if refusal == Some(Unmirrored::Forbidden) || self.is_gone() {
                        return Ok(());
                    }
                }
            }
        }
    }

    /// Why no replica of a shard takes the mirror, if all of them have said so.
    fn refusal(&self, shard: &SlotSet) -> Option<Unmirrored> {
        let peers = self.peers.all();
        let replicas = peers.iter().filter(|peer| peer.slots().is_some_and(|held| held.covers(shard)));
        let reasons = replicas.map(|peer| *peer.mirror(&self.id, self.fanout.wake()).refused().borrow());
        reasons.reduce(Option::and)?
    }

    /// Whether what was mirrored is not there any more: a node has found something else, or none of them has it. One alone that
    /// says so may have lost it, and takes it up again.
    fn is_gone(&self) -> bool {
        let peers = self.peers.all();
        let refuses = |peer: &Arc<Peer>| peer.mirror(&self.id, self.fanout.wake()).was_refused();
        let mut up = peers.iter().filter(|peer| peer.is_up()).peekable();
        self.is_changed.load(Ordering::Relaxed) || up.peek().is_some() && up.all(refuses)
    }

    fn learn(&self, spec: Arc<MirrorSpec>) {
        self.spec.send_if_modified(|known| match known {
            Some(known) => {
                if !known.is_same(&spec) {
                    self.is_changed.store(true, Ordering::Relaxed);
                    self.doubt.notify_one();
                }
                false
            }
            None => {
                *known = Some(spec);
                true
            }
        });
    }

    /// Takes over what one node tells, until it is gone.
    async fn listen(&self, mirror: Arc<RemoteMirror>) {
        let (mut spec, mut facts, mut refused) = (mirror.spec(), mirror.facts(), mirror.refused());
        // The senders live in the mirror itself.
        drop(mirror);
        // The node may have answered before anybody listened.
        spec.mark_changed();
        loop {
            let told = tokio::select! {
                told = spec.changed() => told,
                told = facts.changed() => told,
                told = refused.changed() => told,
            };
            if told.is_err() {
                return;
            }
            let refused = *refused.borrow_and_update();
            match (spec.borrow_and_update().clone(), refused) {
                (_, Some(_)) => self.doubt.notify_one(),
                (Some(spec), None) => self.learn(spec),
                (None, None) => {}
            }
            if let Some(facts) = facts.borrow_and_update().clone() {
                self.facts.send_replace(Some(facts));
            }
        }
    }
}

/// The spec that a node tells first; `None` where nodes are not followed any more.
pub(super) async fn first(mut spec: watch::Receiver<Spec>) -> Spec {
    spec.wait_for(Option::is_some).await.ok()?.clone()
}
