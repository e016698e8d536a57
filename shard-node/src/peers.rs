//! This node's view of the other shard nodes: membership, connections, windows and liveness. There is no
//! consensus, so two nodes may have different views.
//!
//! One connection per node, kept here, carries all requests. Each subscription has a separate connection,
//! which its subscriber owns.

mod liveness;

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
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

use self::liveness::PeerLiveness;
use crate::interval::delayed_interval;

/// The interval at which every node is polled for its windows.
const POLL_INTERVAL: Duration = Duration::from_millis(350);

/// The timeout of a window request that a caller waits for.
const WINDOW_REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The reason why a window request failed.
#[derive(Debug, thiserror::Error)]
pub enum WindowRequestError {
    /// The connection could not be established.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The node returned an error, or the connection was lost.
    #[error("window request failed")]
    Refused(#[source] Box<Status>),
    /// The response is malformed.
    #[error("invalid window response")]
    Protocol(#[from] ProtocolError),
    /// The request timed out.
    #[error("no window response within {WINDOW_REQUEST_TIMEOUT:?}")]
    Late,
}

/// The other shard nodes.
#[derive(Debug)]
pub struct PeerNodes {
    own_address: NodeAddress,
    members: Members,
    dialer: Dialer,
    channels: Mutex<HashMap<NodeAddress, Channel>>,
    liveness: Mutex<PeerLiveness>,
    reports: Mutex<HashMap<NodeAddress, NodeReports>>,
}

impl PeerNodes {
    /// Creates the view of the node whose address is `own_address`.
    pub fn new(own_address: NodeAddress, members: Members, dialer: Dialer) -> Self {
        Self {
            own_address,
            members,
            dialer,
            channels: Mutex::default(),
            liveness: Mutex::default(),
            reports: Mutex::default(),
        }
    }

    /// Creates the view of a process that is no node, so that every member is another node.
    pub fn of_proxy(members: Members, dialer: Dialer) -> Self {
        Self::new(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(), members, dialer)
    }

    /// The address of this node.
    pub fn own_address(&self) -> &NodeAddress {
        &self.own_address
    }

    /// A receiver that is notified when the membership changes.
    pub fn changed(&self) -> watch::Receiver<Arc<[NodeAddress]>> {
        self.members.addresses()
    }

    /// All members except this node.
    pub fn others(&self) -> Vec<NodeAddress> {
        self.member_addresses().iter().filter(|address| **address != self.own_address).cloned().collect()
    }

    /// All nodes in order of preference as the feed of a mirror. If this node is not a member it comes last,
    /// because no other node would choose it.
    pub fn feed_order(&self, mirror: &MirrorId) -> Vec<NodeAddress> {
        let members = self.member_addresses();
        let order = rendezvous::order(members.iter().map(NodeAddress::as_str), mirror);
        let find = |text: &str| members.iter().find(|address| address.as_str() == text).cloned();
        let mut order: Vec<_> = order.into_iter().filter_map(find).collect();
        if !order.contains(&self.own_address) {
            order.push(self.own_address.clone());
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
        self.liveness.lock().is_hanging(address)
    }

    /// Whether the last poll of a node failed.
    pub fn is_down(&self, address: &NodeAddress) -> bool {
        self.liveness.lock().is_down(address)
    }

    /// The newest history of a mirror on the other nodes and their highest frontier in it, as last reported.
    pub fn newest_position(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> {
        self.liveness.lock().newest_position(mirror)
    }

    /// Requests a node's windows for the given mirrors, or for all of its mirrors if `mirrors` is empty.
    pub async fn windows(
        &self,
        address: &NodeAddress,
        mirrors: &[MirrorId],
    ) -> Result<Windows, WindowRequestError> {
        timeout(WINDOW_REQUEST_TIMEOUT, self.request_windows(address, mirrors))
            .await
            .unwrap_or(Err(WindowRequestError::Late))
    }

    /// Requests the windows of all other nodes concurrently, omitting nodes that fail or time out.
    pub async fn all_windows(&self, mirrors: &[MirrorId]) -> Vec<(NodeAddress, Windows)> {
        let request = |address| async move {
            let windows = self.windows(&address, mirrors).await.ok()?;
            Some((address, windows))
        };
        let responses: FuturesUnordered<_> = self.others().into_iter().map(request).collect();
        responses.filter_map(std::future::ready).collect().await
    }

    /// A client for snapshots, logs and windows, on the shared connection to a node.
    pub async fn shard_client(&self, address: &NodeAddress) -> Result<ShardClient<Channel>, DialError> {
        let cached = self.channels.lock().get(address).cloned();
        let channel = match cached {
            Some(channel) => channel,
            None => {
                let channel = self.dial(address).await?;
                self.channels.lock().insert(address.clone(), channel.clone());
                channel
            }
        };
        Ok(ShardClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    /// Another node's last report on its feed of a mirror.
    pub(crate) fn feed_report(&self, address: &NodeAddress, mirror: &MirrorId) -> Option<FeedReport> {
        self.reports.lock().get(address)?.of(mirror)
    }

    /// The other nodes' last reports on their feeds of a mirror.
    pub(crate) fn feed_reports(&self, mirror: &MirrorId) -> Vec<FeedReport> {
        self.reports.lock().values().filter_map(|reports| reports.of(mirror)).collect()
    }

    /// Whether a node of an earlier release, which does not report, may run a feed.
    pub(crate) fn has_unreported_feeds(&self) -> bool {
        self.reports.lock().values().any(|reports| matches!(reports, NodeReports::Unsupported))
    }

    /// Polls the other nodes to learn which of them hang, their frontiers, and whether their feeds work.
    /// Runs until dropped.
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
                    let channel = self.channels.lock().get(&address)?.clone();
                    Some(async move {
                        let reports = NodeReports::fetch(channel).await;
                        self.reports.lock().insert(address, reports);
                    })
                });
            join_all(fetches).await;
        }
    }

    async fn poll_windows(&self) {
        // A burst of missed ticks after this process was paused would make the others appear to hang.
        let mut rounds = delayed_interval(POLL_INTERVAL);
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some((address, response)) = in_flight.next() => self.record_poll(&address, response),
                _ = rounds.tick() => {
                    for address in self.liveness.lock().start_round(&self.others()) {
                        in_flight.push(async {
                            let response = self.request_windows(&address, &[]).await;
                            (address, response)
                        });
                    }
                }
            }
        }
    }

    fn record_poll(&self, address: &NodeAddress, response: Result<Windows, WindowRequestError>) {
        match response {
            Ok(windows) => self.liveness.lock().on_response(address, windows.mirrors),
            Err(error) => {
                if self.liveness.lock().on_failure(address) {
                    warn!(node = %address, error = &error as &dyn std::error::Error, "shard node is not responding");
                }
            }
        }
    }

    async fn request_windows(
        &self,
        address: &NodeAddress,
        mirrors: &[MirrorId],
    ) -> Result<Windows, WindowRequestError> {
        let request = wire::WindowRequest::from(&WindowRequest(mirrors.to_vec()));
        let response = self.shard_client(address).await?.window(request).await;
        let response = response.map_err(|status| {
            // The channel does not reconnect, so drop it and let the next request dial.
            self.channels.lock().remove(address);
            WindowRequestError::Refused(Box::new(status))
        })?;
        Ok(response.into_inner().try_into()?)
    }

    fn member_addresses(&self) -> Arc<[NodeAddress]> {
        self.members.addresses().borrow().clone()
    }
}

/// A client for feed subscriptions on the given connection.
pub fn feed_client(channel: Channel) -> FeedClient<Channel> {
    FeedClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}

pub use crate::compat::peers::*;
