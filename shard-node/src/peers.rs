//! This node's view of the other shard nodes: membership, connections, windows and liveness. There is no
//! consensus, so two nodes may have different views.
//!
//! One connection per node, kept here, carries all requests. Each subscription has a separate connection,
//! which its subscriber owns.

mod liveness;

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tonic::Status;
use tonic::transport::Channel;
use tracing::warn;
use weir_core::{History, MirrorId, ResourceVersion, rendezvous};
use weir_daemon::members::{Members, NodeAddress};
use weir_daemon::peer::reports::{NodeReports, REPORT_INTERVAL};
use weir_daemon::peer::{DialError, Dialer};
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::liveness::FeedReport;
use weir_proto::read::{WindowRequest, Windows};
use weir_proto::wire::feed_client::FeedClient;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{ProtocolError, wire};

use self::liveness::Pulse;

/// The interval at which every node is polled for its windows.
const ROUND: Duration = Duration::from_millis(350);

/// The timeout of a window request that a caller waits for.
const WINDOWS_LIMIT: Duration = Duration::from_secs(2);

/// The reason why a window request failed.
#[derive(Debug, thiserror::Error)]
pub enum WindowRequestError {
    /// The connection could not be established.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The node returned an error, or the connection was lost.
    #[error("ask for windows")]
    Refused(#[source] Box<Status>),
    /// The response is malformed.
    #[error("read windows")]
    Protocol(#[from] ProtocolError),
    /// The request timed out.
    #[error("no answer within {WINDOWS_LIMIT:?}")]
    Late,
}

/// The other shard nodes.
#[derive(Debug)]
pub struct PeerNodes {
    own: NodeAddress,
    members: Members,
    dialer: Dialer,
    asked: Mutex<HashMap<NodeAddress, Channel>>,
    pulse: Mutex<Pulse>,
    reports: Mutex<HashMap<NodeAddress, NodeReports>>,
}

// === impl PeerNodes ===

impl PeerNodes {
    /// Creates the view of the node whose address is `own`.
    pub fn new(own: NodeAddress, members: Members, dialer: Dialer) -> Self {
        Self {
            own,
            members,
            dialer,
            asked: Mutex::default(),
            pulse: Mutex::default(),
            reports: Mutex::default(),
        }
    }

    /// The address of this node.
    pub fn own_address(&self) -> &NodeAddress {
        &self.own
    }

    /// A receiver that is notified when the membership changes.
    pub fn changed(&self) -> watch::Receiver<Arc<[NodeAddress]>> {
        self.members.addresses()
    }

    /// All members except this node.
    pub fn others(&self) -> Vec<NodeAddress> {
        self.named().iter().filter(|address| **address != self.own).cloned().collect()
    }

    /// All nodes in order of preference as the feed of a mirror. If this node is not a member it comes last,
    /// because no other node would choose it.
    pub fn feed_order(&self, mirror: &MirrorId) -> Vec<NodeAddress> {
        let named = self.named();
        let order = rendezvous::order(named.iter().map(NodeAddress::as_str), mirror);
        let find = |text: &str| named.iter().find(|address| address.as_str() == text).cloned();
        let mut order: Vec<_> = order.into_iter().filter_map(find).collect();
        if !order.contains(&self.own) {
            order.push(self.own.clone());
        }
        order
    }

    /// Waits until the members' names have been resolved. Before that, a node would assume that it is alone.
    pub async fn wait_for_members(&self) {
        // An error means that the resolver has stopped, so no member will ever be known.
        let _ = self.members.addresses().wait_for(|addresses| !addresses.is_empty()).await;
    }

    /// Opens a dedicated connection to a node.
    pub async fn dial(&self, address: &NodeAddress) -> Result<Channel, DialError> {
        self.dialer.connect(address.as_str()).await
    }

    /// Whether a node hangs: it has not responded for several rounds in which the others did.
    pub fn is_hanging(&self, address: &NodeAddress) -> bool {
        self.pulse.lock().is_hanging(address)
    }

    /// Whether the last poll of a node failed.
    pub fn is_down(&self, address: &NodeAddress) -> bool {
        self.pulse.lock().is_down(address)
    }

    /// The newest history of a mirror on the other nodes and their highest frontier in it, as last reported.
    pub fn newest_position(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> {
        self.pulse.lock().newest(mirror)
    }

    /// Requests a node's windows for the given mirrors, or for all of its mirrors if `mirrors` is empty.
    pub async fn windows(
        &self,
        address: &NodeAddress,
        mirrors: &[MirrorId],
    ) -> Result<Windows, WindowRequestError> {
        timeout(WINDOWS_LIMIT, self.ask(address, mirrors)).await.unwrap_or(Err(WindowRequestError::Late))
    }

    /// Requests the windows of all other nodes concurrently, omitting nodes that fail or time out.
    pub async fn all_windows(&self, mirrors: &[MirrorId]) -> Vec<(NodeAddress, Windows)> {
        let ask = |address| async move {
            let windows = self.windows(&address, mirrors).await.ok()?;
            Some((address, windows))
        };
        let asked: FuturesUnordered<_> = self.others().into_iter().map(ask).collect();
        asked.filter_map(std::future::ready).collect().await
    }

    /// A client for snapshots, logs and windows, on the shared connection to a node.
    pub async fn shard_client(&self, address: &NodeAddress) -> Result<ShardClient<Channel>, DialError> {
        let known = self.asked.lock().get(address).cloned();
        let channel = match known {
            Some(channel) => channel,
            None => {
                let channel = self.dial(address).await?;
                self.asked.lock().insert(address.clone(), channel.clone());
                channel
            }
        };
        Ok(ShardClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    /// Another node's last report on its feed of a mirror.
    pub(crate) fn feed_report(&self, address: &NodeAddress, mirror: &MirrorId) -> Option<FeedReport> {
        self.reports.lock().get(address)?.of(mirror)
    }

    /// Polls the other nodes to learn which of them hang, how far they are, and whether their feeds work. Runs until dropped.
    pub async fn run(&self) {
        tokio::join!(self.poll_windows(), self.poll_reports());
    }

    /// Uses the connections that [`Self::poll_windows`] maintains.
    async fn poll_reports(&self) {
        loop {
            sleep(REPORT_INTERVAL).await;
            let others = self.others();
            self.reports.lock().retain(|address, _| others.contains(address));
            let fetches =
                others.into_iter().filter(|address| !self.is_hanging(address)).filter_map(|address| {
                    let channel = self.asked.lock().get(&address)?.clone();
                    Some(async move {
                        let reports = NodeReports::fetch(channel).await;
                        self.reports.lock().insert(address, reports);
                    })
                });
            join_all(fetches).await;
        }
    }

    async fn poll_windows(&self) {
        let mut rounds = interval(ROUND);
        // A burst of missed ticks after this process was paused would make the others appear to hang.
        rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut asking = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((address, answer)) = asking.next() => self.heard(&address, answer),
                _ = rounds.tick() => {
                    for address in self.pulse.lock().round(&self.others()) {
                        asking.push(async {
                            let answer = self.ask(&address, &[]).await;
                            (address, answer)
                        });
                    }
                }
            }
        }
    }

    fn heard(&self, address: &NodeAddress, answer: Result<Windows, WindowRequestError>) {
        match answer {
            Ok(windows) => self.pulse.lock().on_answer(address, windows.mirrors),
            Err(error) => {
                if self.pulse.lock().on_failure(address) {
                    warn!(node = %address, error = &error as &dyn std::error::Error, "node does not answer");
                }
            }
        }
    }

    async fn ask(&self, address: &NodeAddress, mirrors: &[MirrorId]) -> Result<Windows, WindowRequestError> {
        let request = wire::WindowRequest::from(&WindowRequest(mirrors.to_vec()));
        let answer = self.shard_client(address).await?.window(request).await;
        let answer = answer.map_err(|status| {
            // The channel does not reconnect, so drop it and let the next request dial.
            self.asked.lock().remove(address);
            WindowRequestError::Refused(Box::new(status))
        })?;
        Ok(answer.into_inner().try_into()?)
    }

    fn named(&self) -> Arc<[NodeAddress]> {
        self.members.addresses().borrow().clone()
    }
}

/// A client for feed subscriptions on the given connection.
pub fn feed_client(channel: Channel) -> FeedClient<Channel> {
    FeedClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

#[doc(hidden)]
pub use self::{PeerNodes as Nodes, WindowRequestError as AskError, feed_client as feed};
