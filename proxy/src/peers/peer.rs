//! The client of one remote shard node: a session for live events, a connection for bulk calls and two for
//! lists, so that a long list delays neither events nor proofs.
//!
//! Losing the session means losing the node: all its mirrors and in-flight requests fail over to other
//! replicas.

mod outgoing;
pub(crate) mod remote;
mod session;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use weir_core::object::ObjectSchema;
use weir_core::{MirrorId, SlotSet};
use weir_peer::members::NodeAddress;
use weir_peer::reports::NodeReports;
use weir_peer::{DialError, Dialer, FollowedFeeds, SnapshotClient};
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::session::{FromNode, MirrorNumber, ToNode};
use weir_proto::wire::feed_client::FeedClient;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{Encoded, ProtocolError, wire};

use self::outgoing::Outgoing;
use self::remote::RemoteMirror;
use crate::replica_rule::response_time::ResponseTime;

/// A remote shard node.
#[derive(Debug)]
pub struct Peer {
    index: usize,
    address: NodeAddress,
    dialer: Dialer,
    is_member: watch::Sender<bool>,
    /// Cancelled when the proxy forgets the node.
    pub(super) removed: CancellationToken,
    /// The number of messages received.
    received: AtomicU64,
    /// The number of lost sessions.
    lost: AtomicU64,
    /// When the current session began.
    connected_at: Mutex<Option<Instant>>,
    /// The node's slots, while it has a session.
    up: watch::Sender<Option<SlotSet>>,
    /// Whether the node has a session that has not fallen silent.
    pub(super) is_heard: watch::Sender<bool>,
    pub(crate) response_time: ResponseTime,
    disconnect: Notify,
    state: Mutex<State>,
    /// The bulk connection, and a token that is cancelled if it is lost, which can happen independently of
    /// the session.
    bulk: Mutex<Option<(Channel, CancellationToken)>>,
    /// Serializes dialing the bulk connection.
    dialing: Semaphore,
    /// The client for lists. Each session has its own.
    snapshots: Mutex<Option<SnapshotClient>>,
    /// The node's latest feed reports, while it has a session.
    pub(super) reports: Mutex<NodeReports>,
    /// The feeds that the node follows, while the proxy looks for feeds.
    pub(super) followed: Mutex<Option<FollowedFeeds>>,
    /// Whether to fetch both once, even if the node has reported no feed.
    pub(super) may_have_new_feed: AtomicBool,
}

#[derive(Debug, Default)]
struct State {
    mirrors: HashMap<MirrorId, Arc<RemoteMirror>>,
    outgoing: Option<Arc<Outgoing>>,
    numbers: HashMap<MirrorNumber, Arc<RemoteMirror>>,
}

impl Peer {
    pub(super) fn new(index: usize, address: NodeAddress, dialer: Dialer) -> Self {
        Self {
            index,
            address,
            dialer,
            is_member: watch::Sender::new(true),
            removed: CancellationToken::new(),
            received: AtomicU64::new(0),
            lost: AtomicU64::new(0),
            connected_at: Mutex::default(),
            up: watch::Sender::new(None),
            is_heard: watch::Sender::new(false),
            response_time: ResponseTime::default(),
            disconnect: Notify::new(),
            state: Mutex::default(),
            bulk: Mutex::default(),
            dialing: Semaphore::new(1),
            snapshots: Mutex::default(),
            reports: Mutex::default(),
            followed: Mutex::default(),
            may_have_new_feed: AtomicBool::new(false),
        }
    }

    /// The node's ID, which is never reused.
    pub(crate) fn index(&self) -> usize {
        self.index
    }

    /// The node's address.
    pub fn address(&self) -> &NodeAddress {
        &self.address
    }

    /// The node's slots. `None` without a session.
    pub fn slots(&self) -> Option<SlotSet> {
        *self.up.borrow()
    }

    /// The number of messages received.
    pub(crate) fn messages_received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// The number of lost sessions.
    pub fn sessions_lost(&self) -> u64 {
        self.lost.load(Ordering::Relaxed)
    }

    /// The age of the session. `None` without a session.
    pub fn session_age(&self) -> Option<Duration> {
        self.connected_at.lock().map(|at| at.elapsed())
    }

    /// Whether the node has a live session.
    pub fn is_up(&self) -> bool {
        self.up.borrow().is_some()
    }

    pub(super) fn set_member(&self, is_member: bool) {
        self.is_member.send_replace(is_member);
    }

    /// Whether the node has left the member list and has no session.
    pub(super) fn is_gone(&self) -> bool {
        !*self.is_member.borrow() && !self.is_up()
    }

    /// Ends the session, which triggers a reconnect.
    pub(super) fn disconnect(&self) {
        self.disconnect.notify_one();
    }

    /// Returns this node's replica of a mirror, attaching it if necessary. `wake` is notified when it has
    /// messages.
    pub(crate) fn mirror(self: &Arc<Self>, id: &MirrorId, wake: &Arc<Notify>) -> Arc<RemoteMirror> {
        let mut state = self.state.lock();
        if let Some(mirror) = state.mirrors.get(id) {
            return mirror.clone();
        }
        let mirror = Arc::new(RemoteMirror::new(id.clone(), Arc::downgrade(self), wake.clone()));
        state.mirrors.insert(id.clone(), mirror.clone());
        state.send(&ToNode::Attach(id.clone()));
        mirror
    }

    /// Detaches a mirror that the proxy no longer needs.
    pub(crate) fn detach(&self, id: &MirrorId) {
        let mut state = self.state.lock();
        state.mirrors.remove(id);
        let number = state.numbers.iter().find(|(_, mirror)| mirror.id() == id);
        let Some(number) = number.map(|(number, _)| *number) else { return };
        state.numbers.remove(&number);
        state.send(&ToNode::Detach(number));
    }

    /// Retries attaching the mirrors that the node rejected.
    pub(super) fn retry_attach(&self) {
        let state = self.state.lock();
        for (id, _) in state.mirrors.iter().filter(|(_, mirror)| mirror.was_refused()) {
            state.send(&ToNode::Attach(id.clone()));
        }
    }

    /// Resolves when the session is lost or silent, or immediately if there is none.
    pub(crate) async fn until_unheard(&self) {
        // The sender lives in self, so the channel cannot close.
        let _ = self.is_heard.subscribe().wait_for(|is_heard| !is_heard).await;
    }

    fn record_message(&self) {
        self.received.fetch_add(1, Ordering::Relaxed);
        self.is_heard.send_if_modified(|is_heard| !std::mem::replace(is_heard, true));
    }

    /// Sends the messages that `make` returns. It runs under the lock, which orders them with replies to
    /// incoming messages.
    pub(super) fn send_with(&self, make: impl FnOnce() -> Vec<ToNode>) {
        let state = self.state.lock();
        make().iter().for_each(|message| state.send(message));
    }

    /// The client for lists. It is replaced once its connection is lost.
    pub(super) fn snapshots(&self) -> SnapshotClient {
        let mut client = self.snapshots.lock();
        client.take_if(|client| client.is_closed());
        client.get_or_insert_with(|| SnapshotClient::new(self.dialer.clone(), self.address.as_str())).clone()
    }

    /// The client for logs, counts, and lists that get no stream, on the bulk connection.
    pub(super) async fn bulk(&self) -> Result<ShardClient<Channel>, DialError> {
        let client = ShardClient::new(self.bulk_channel().await?);
        Ok(client.max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    /// The client for proofs, on the bulk connection.
    pub(crate) async fn feed(&self) -> Result<FeedClient<Channel>, DialError> {
        let client = FeedClient::new(self.bulk_channel().await?);
        Ok(client.max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    async fn bulk_channel(&self) -> Result<Channel, DialError> {
        if let Some(channel) = self.open_bulk_channel() {
            return Ok(channel);
        }
        // Concurrent lists need only one connection. The semaphore is never closed.
        let _permit = self.dialing.acquire().await;
        if let Some(channel) = self.open_bulk_channel() {
            return Ok(channel);
        }
        let lost = CancellationToken::new();
        let channel = self.dialer.connect_and_notify(self.address.as_str(), lost.clone()).await?;
        *self.bulk.lock() = Some((channel.clone(), lost));
        Ok(channel)
    }

    fn open_bulk_channel(&self) -> Option<Channel> {
        self.bulk.lock().clone().filter(|(_, lost)| !lost.is_cancelled()).map(|(channel, _)| channel)
    }

    fn on_message(&self, message: Encoded<wire::FromNode>, slots: SlotSet) -> Result<(), ProtocolError> {
        let message = FromNode::read(message.open()?, &ObjectSchema::bare())?;
        let mirror = |id: &MirrorId| self.state.lock().mirrors.get(id).cloned();
        match message {
            FromNode::Welcome { .. } => return Err(ProtocolError::Invalid("welcome")),
            FromNode::Attached(attached) => {
                let mut state = self.state.lock();
                let Some(mirror) = state.mirrors.get(&attached.spec.id).cloned() else {
                    // The mirror was dropped meanwhile. Detach it, or the node keeps it for this session.
                    state.send(&ToNode::Detach(attached.mirror));
                    return Ok(());
                };
                state.numbers.insert(attached.mirror, mirror.clone());
                drop(state);
                mirror.on_attached(slots, attached);
            }
            FromNode::Unmirrored { mirror: id, reason } => {
                if let Some(mirror) = mirror(&id) {
                    self.state.lock().numbers.retain(|_, other| !Arc::ptr_eq(other, &mirror));
                    mirror.on_unmirrored(reason);
                }
            }
            FromNode::Facts(number, facts) => {
                if let Some(mirror) = self.state.lock().numbers.get(&number) {
                    mirror.set_facts(facts);
                }
            }
            FromNode::Flush(parts) => self.flush(parts),
        }
        Ok(())
    }

    fn flush(&self, parts: Vec<(MirrorNumber, weir_proto::session::FlushEntry)>) {
        let state = self.state.lock();
        let mut last: Option<&Arc<RemoteMirror>> = None;
        for (number, part) in parts {
            let Some(mirror) = state.numbers.get(&number) else { continue };
            mirror.on_message(part).iter().for_each(|message| state.send(message));
            if let Some(previous) = last.replace(mirror)
                && !Arc::ptr_eq(previous, mirror)
            {
                previous.wake();
            }
        }
        if let Some(mirror) = last {
            mirror.wake();
        }
    }

    fn on_session_lost(&self) {
        self.up.send_replace(None);
        *self.connected_at.lock() = None;
        self.is_heard.send_replace(false);
        *self.bulk.lock() = None;
        // A list whose client does not read would otherwise delay the node's shutdown.
        if let Some(snapshots) = self.snapshots.lock().take() {
            snapshots.close();
        }
        *self.reports.lock() = NodeReports::Unknown;
        *self.followed.lock() = None;
        let mut state = self.state.lock();
        state.outgoing = None;
        state.numbers.clear();
        let mirrors: Vec<_> = state.mirrors.values().cloned().collect();
        drop(state);
        for mirror in mirrors {
            mirror.on_session_lost();
        }
    }
}

impl State {
    fn send(&self, message: &ToNode) {
        if let Some(outgoing) = &self.outgoing {
            outgoing.push(message);
        }
    }
}

#[cfg(test)]
mod tests;
