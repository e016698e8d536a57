//! Asks a node which feeds it follows, and keeps its reports on them.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use weir_core::MirrorId;
use weir_proto::FollowedReports;
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::liveness::FeedReport;
use weir_proto::wire::liveness_client::LivenessClient;

use crate::members::NodeAddress;

const TIMEOUT: Duration = Duration::from_secs(2);

/// The feeds that one node follows.
#[derive(Debug)]
pub struct FollowedFeeds {
    /// When the request was sent, which is no later than the reports were relayed.
    requested: Instant,
    feeds: HashMap<MirrorId, (NodeAddress, FeedReport)>,
}

impl FollowedFeeds {
    /// Asks the node behind a connection. `None` if it fails.
    pub async fn fetch(channel: Channel) -> Option<Self> {
        let mut client = LivenessClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let requested = Instant::now();
        let response = timeout(TIMEOUT, client.report(FollowedReports::request())).await.ok()?.ok()?;
        let mut feeds = HashMap::new();
        for (node, reports) in FollowedReports::of(response)?.0 {
            let node: NodeAddress = node.parse().ok()?;
            feeds.extend(reports.into_iter().map(|(mirror, report)| (mirror, (node.clone(), report))));
        }
        Some(Self { requested, feeds })
    }

    /// The node that runs the followed feed of a mirror.
    pub fn node(&self, mirror: &MirrorId) -> Option<&NodeAddress> {
        self.feeds.get(mirror).map(|(node, _)| node)
    }

    /// The report on that feed, with `since_working` as of now.
    pub fn report(&self, mirror: &MirrorId) -> Option<FeedReport> {
        let (_, report) = self.feeds.get(mirror)?;
        let since_working = report.since_working.map(|since| since + self.requested.elapsed());
        Some(FeedReport { since_working, ..report.clone() })
    }
}
