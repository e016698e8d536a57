//! Fetches the feed reports of another process, and keeps the last ones.

use std::collections::HashMap;
use std::time::Duration;

use tokio::time::{Instant, timeout};
use tonic::transport::Channel;
use tracing::debug;
use weir_core::MirrorId;
use weir_proto::limits::MAX_RESPONSE_BYTES;
use weir_proto::liveness::{FeedReport, FeedReports, ReportRequest};
use weir_proto::wire;
use weir_proto::wire::liveness_client::LivenessClient;

/// The time between two requests to one node.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

/// The last reports of one node about its feeds.
#[derive(Debug, Default)]
pub enum NodeReports {
    /// It has not responded.
    #[default]
    Unknown,
    /// It has responded.
    Received {
        /// When the request was sent, which is no later than the reports were made.
        requested: Instant,
        /// The reports.
        feeds: HashMap<MirrorId, FeedReport>,
    },
}

impl NodeReports {
    /// Requests the reports of the node behind a connection.
    pub async fn fetch(channel: Channel) -> Self {
        let mut client = LivenessClient::new(channel).max_decoding_message_size(MAX_RESPONSE_BYTES);
        let requested = Instant::now();
        let Ok(response) = timeout(TIMEOUT, client.report(wire::ReportRequest::from(ReportRequest))).await
        else {
            return Self::Unknown;
        };
        match response.and_then(|response| Ok(FeedReports::try_from(response.into_inner())?)) {
            Ok(FeedReports(feeds)) => Self::Received { requested, feeds: feeds.into_iter().collect() },
            Err(status) => {
                debug!(%status, "cannot fetch the feed reports of a node");
                Self::Unknown
            }
        }
    }

    /// The report on a mirror's feed, with `since_working` as of now; `None` if the node has reported none.
    pub fn of(&self, mirror: &MirrorId) -> Option<FeedReport> {
        let Self::Received { requested, feeds } = self else { return None };
        let report = feeds.get(mirror)?.clone();
        let since_working = report.since_working.map(|since| since + requested.elapsed());
        Some(FeedReport { since_working, ..report })
    }
}
