//! This node's view of the other shard nodes: membership, connections, windows and liveness. There is no
//! consensus, so two nodes may have different views.
//!
//! One connection per node, kept here while it is in use, carries all requests. Each subscription has a separate
//! connection, which its subscriber owns.

mod liveness;

use std::collections::HashMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tonic::{Request, Status};
use tracing::warn;
use weir_core::{MirrorId, rendezvous};
use weir_daemon::{Retried, aligned_interval};
use weir_peer::members::{Members, NodeAddress};
use weir_peer::reports::{NodeReports, REPORT_INTERVAL};
use weir_peer::{DialError, Dialer, FollowedFeeds, VersionMismatchLog, is_version_mismatch};
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::liveness::{FeedPhase, FeedReport};
use weir_proto::read::{WindowPoll, WindowRequest, Windows};
use weir_proto::wire::feed_client::FeedClient;
use weir_proto::wire::shard_client::ShardClient;
use weir_proto::{ProtocolError, wire};

use self::liveness::PeerLiveness;
pub(crate) use self::liveness::PeerStore;

/// The interval of the rounds in which nodes are polled for their windows.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The age up to which the report of a working feed is used. A failing feed is left after 4 s at the earliest.
const WORKING_REPORT_TTL: Duration = Duration::from_secs(3);
/// Unused reports and connections are dropped after this time.
const UNUSED_TTL: Duration = Duration::from_secs(8);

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
    /// The connections, and when each was last used.
    channels: Mutex<HashMap<NodeAddress, (Channel, Instant)>>,
    liveness: Mutex<PeerLiveness>,
    alarmed: Notify,
    mismatches: VersionMismatchLog,
    reports: Mutex<HashMap<NodeAddress, CachedReports>>,
}

/// The reports of a node that a follower has asked about.
#[derive(Debug)]
struct CachedReports {
    reports: NodeReports,
    wanted_at: Instant,
    fetch: Fetch,
}

#[derive(Debug, PartialEq, Eq)]
enum Fetch {
    Due,
    InFlight,
    Done,
}

impl PeerNodes {
    /// Creates the view of the node whose address is `own_address`.
    pub(crate) fn new(own_address: NodeAddress, members: Members, dialer: Dialer) -> Self {
        Self {
            own_address,
            members,
            dialer,
            channels: Mutex::default(),
            liveness: Mutex::default(),
            alarmed: Notify::new(),
            mismatches: VersionMismatchLog::default(),
            reports: Mutex::default(),
        }
    }

    /// Creates the view of a process that is no node, so that every member is another node.
    pub fn of_proxy(members: Members, dialer: Dialer) -> Self {
        Self::new(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)).into(), members, dialer)
    }

    /// The address of this node.
    pub(crate) fn own_address(&self) -> &NodeAddress {
        &self.own_address
    }

    /// A receiver that is notified when the membership changes.
    pub(crate) fn changed(&self) -> watch::Receiver<Arc<[NodeAddress]>> {
        self.members.addresses()
    }

    /// All members except this node.
    pub(crate) fn others(&self) -> Vec<NodeAddress> {
        self.member_addresses().iter().filter(|address| **address != self.own_address).cloned().collect()
    }

    /// All nodes in order of preference as the feed of a mirror. If this node is not a member it comes last,
    /// because no other node would choose it.
    pub(crate) fn feed_order(&self, mirror: &MirrorId) -> Vec<NodeAddress> {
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
    pub(crate) async fn wait_for_members(&self) {
        // An error means that the resolver has stopped, so no member will ever be known.
        let _ = self.members.addresses().wait_for(|addresses| !addresses.is_empty()).await;
    }

    /// Opens a dedicated connection to a node.
    pub(crate) async fn dial(&self, address: &NodeAddress) -> Result<Channel, DialError> {
        self.dialer.connect(address.as_str()).await
    }

    /// Whether a node hangs: it has not responded for several rounds in which the others did.
    pub(crate) fn is_hanging(&self, address: &NodeAddress) -> bool {
        self.liveness.lock().is_hanging(address)
    }

    /// Whether the last poll of a node failed.
    pub(crate) fn is_down(&self, address: &NodeAddress) -> bool {
        self.liveness.lock().is_down(address)
    }

    /// The stores of a mirror on the polled nodes: all nodes during an alarm, and otherwise the successor.
    pub(crate) fn stores(&self, mirror: &MirrorId) -> Vec<PeerStore> {
        self.liveness.lock().stores(mirror).collect()
    }

    /// Resolves once a node hangs.
    pub(crate) async fn until_hanging(&self, address: &NodeAddress) {
        while !self.is_hanging(address) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Requests a node's windows for the given mirrors, or for all of its mirrors if `mirrors` is empty.
    pub(crate) async fn windows(
        &self,
        address: &NodeAddress,
        mirrors: &[MirrorId],
    ) -> Result<Windows, WindowRequestError> {
        let request = Request::new(wire::WindowRequest::from(&WindowRequest(mirrors.to_vec())));
        timeout(WINDOW_REQUEST_TIMEOUT, self.request_windows(address, request))
            .await
            .unwrap_or(Err(WindowRequestError::Late))
    }

    /// Requests the windows of all other nodes concurrently, omitting nodes that fail or time out.
    pub(crate) async fn all_windows(&self, mirrors: &[MirrorId]) -> Vec<(NodeAddress, Windows)> {
        let request = |address| async move {
            let windows = self.windows(&address, mirrors).await.ok()?;
            Some((address, windows))
        };
        let responses: FuturesUnordered<_> = self.others().into_iter().map(request).collect();
        responses.filter_map(std::future::ready).collect().await
    }

    /// A client for snapshots, logs and windows, on the shared connection to a node.
    pub(crate) async fn shard_client(
        &self,
        address: &NodeAddress,
    ) -> Result<ShardClient<Channel>, DialError> {
        Ok(ShardClient::new(self.channel(address).await?).max_decoding_message_size(MAX_RESPONSE_BYTES))
    }

    async fn channel(&self, address: &NodeAddress) -> Result<Channel, DialError> {
        if let Some((channel, used_at)) = self.channels.lock().get_mut(address) {
            *used_at = Instant::now();
            return Ok(channel.clone());
        }
        let channel = self.dial(address).await?;
        self.channels.lock().insert(address.clone(), (channel.clone(), Instant::now()));
        Ok(channel)
    }

    /// Another node's last report on its feed of a mirror. Reports are fetched only while this is being called.
    pub(crate) fn feed_report(&self, address: &NodeAddress, mirror: &MirrorId) -> Option<FeedReport> {
        let now = Instant::now();
        let mut reports = self.reports.lock();
        let unknown = CachedReports { reports: NodeReports::Unknown, wanted_at: now, fetch: Fetch::Due };
        let cached = reports.entry(address.clone()).or_insert(unknown);
        let report = cached.reports.of(mirror);
        let is_working = report.as_ref().is_some_and(|report| report.phase == FeedPhase::Working);
        let ttl = if is_working { WORKING_REPORT_TTL } else { REPORT_INTERVAL };
        // Callers come once in a round, a little early or late.
        if cached.fetch == Fetch::Done && now + POLL_INTERVAL / 2 >= cached.wanted_at + ttl {
            cached.wanted_at = now;
            cached.fetch = Fetch::Due;
        }
        report
    }

    /// Requests another node's report on its feed of a mirror, unless that node is down or hangs.
    pub(crate) async fn request_feed_report(
        &self,
        address: &NodeAddress,
        mirror: &MirrorId,
    ) -> Option<FeedReport> {
        if !self.liveness.lock().is_healthy(address) {
            return None;
        }
        let request = async { NodeReports::fetch(self.channel(address).await.ok()?).await.of(mirror) };
        timeout(WINDOW_REQUEST_TIMEOUT, request).await.ok()?
    }

    /// The other nodes whose feeds of a mirror have the most followers, in order of preference. That is all of them if
    /// no node tells.
    pub(crate) async fn most_followed(&self, mirror: &MirrorId) -> Vec<NodeAddress> {
        let ask = |address: NodeAddress| async move {
            let channel = timeout(WINDOW_REQUEST_TIMEOUT, self.channel(&address)).await.ok()?.ok()?;
            FollowedFeeds::fetch(channel).await?.node(mirror).cloned()
        };
        let followed = join_all(self.others().into_iter().map(ask)).await;
        let followers =
            |address: &NodeAddress| followed.iter().flatten().filter(|node| *node == address).count();
        let mut order = self.feed_order(mirror);
        let most = order.iter().map(followers).max();
        order.retain(|address| *address != self.own_address && Some(followers(address)) == most);
        order
    }

    /// The reports on feeds of a mirror that [`Self::feed_report`] has had fetched.
    pub(crate) fn feed_reports(&self, mirror: &MirrorId) -> Vec<FeedReport> {
        self.reports.lock().values().filter_map(|cached| cached.reports.of(mirror)).collect()
    }

    /// Has all nodes poll each other for a while, because one of them may hang or lag.
    pub(crate) fn raise_alarm(&self) {
        self.liveness.lock().raise_alarm();
        self.alarmed.notify_one();
    }

    /// Notes another node's poll.
    pub(crate) fn on_polled(&self, poll: WindowPoll) {
        self.liveness.lock().on_polled(poll.is_alarm);
        if poll.is_alarm {
            self.alarmed.notify_one();
        }
    }

    /// Polls the other nodes to learn which of them hang, their frontiers, and whether their feeds work.
    /// Runs until dropped.
    pub(crate) async fn run(&self) {
        let mut rounds = aligned_interval(POLL_INTERVAL);
        let mut not_before = Instant::now();
        let mut in_flight = FuturesUnordered::new();
        loop {
            tokio::select! {
                biased;
                Some(()) = in_flight.next() => continue,
                // After a delayed round, the next tick may leave its polls no time.
                _ = rounds.tick() => if Instant::now() < not_before {
                    continue;
                },
                () = self.alarmed.notified() => if !self.liveness.lock().is_round_urgent() {
                    continue;
                },
            }
            not_before = Instant::now() + POLL_INTERVAL / 2;
            self.channels.lock().retain(|_, (_, used_at)| used_at.elapsed() < UNUSED_TTL);
            self.reports.lock().retain(|address, cached| {
                if cached.fetch == Fetch::Due {
                    cached.fetch = Fetch::InFlight;
                    in_flight.push(self.fetch_reports(address.clone()).boxed());
                }
                cached.wanted_at.elapsed() < UNUSED_TTL
            });
            let mut ring = self.others();
            ring.sort_by_key(|address| (*address < self.own_address, address.clone()));
            let mut liveness = self.liveness.lock();
            let due = liveness.start_round(&ring);
            let poll = WindowPoll { is_alarm: liveness.take_alarm() };
            for address in due {
                in_flight.push(self.poll(address, poll).boxed());
            }
        }
    }

    async fn fetch_reports(&self, address: NodeAddress) {
        let reports = match self.channel(&address).await {
            Ok(channel) => NodeReports::fetch(channel).await,
            Err(_) => NodeReports::Unknown,
        };
        if matches!(reports, NodeReports::Unknown) && self.liveness.lock().is_healthy(&address) {
            self.channels.lock().remove(&address);
            self.raise_alarm();
        }
        if let Some(cached) = self.reports.lock().get_mut(&address) {
            cached.reports = reports;
            cached.fetch = Fetch::Done;
        }
    }

    async fn poll(&self, address: NodeAddress, poll: WindowPoll) {
        match self.request_windows(&address, poll.to_request()).await {
            Ok(windows) => {
                Retried::ShardNode.succeeded(&address);
                self.liveness.lock().on_response(&address, windows);
            }
            Err(error) => {
                Retried::ShardNode.failed(&address, &error);
                let was_up = self.liveness.lock().on_failure(&address);
                if matches!(&error, WindowRequestError::Refused(status) if is_version_mismatch(status)) {
                    self.mismatches.record(&address, &error);
                } else if was_up {
                    warn!(node = %address, error = &error as &dyn std::error::Error, "shard node is not responding");
                }
            }
        }
    }

    async fn request_windows(
        &self,
        address: &NodeAddress,
        request: Request<wire::WindowRequest>,
    ) -> Result<Windows, WindowRequestError> {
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
pub(crate) fn feed_client(channel: Channel) -> FeedClient<Channel> {
    FeedClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES)
}
