//! Reports on whether feeds have a working watch.

use std::time::Duration;

use weir_core::{History, MirrorId, ResourceVersion};

use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::parts::{convert_all, mirror};
use crate::wire;
pub use crate::wire::FeedPhase;

/// Requests the reports on all feeds of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReportRequest;

/// The reports on all feeds of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedReports(pub Vec<(MirrorId, FeedReport)>);

/// The state of one feed. A copy that has reached `position` holds everything that upstream had sent
/// `since_working` ago.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeedReport {
    /// The feed's current phase.
    pub phase: FeedPhase,
    /// The history that `position` belongs to.
    pub history: History,
    /// How far the feed has read; `None` if it has read nothing.
    pub position: Option<ResourceVersion>,
    /// The time since the feed last had a working watch: zero while it has one, `None` if it never had one.
    pub since_working: Option<Duration>,
    /// The last error since then.
    pub error: Option<String>,
}

impl From<ReportRequest> for wire::ReportRequest {
    fn from(ReportRequest: ReportRequest) -> Self {
        Self { hello: Some(ProtocolRange::OURS.hello()) }
    }
}

impl TryFrom<wire::ReportRequest> for ReportRequest {
    type Error = ProtocolError;

    fn try_from(request: wire::ReportRequest) -> Result<Self, ProtocolError> {
        check_hello(request.hello)?;
        Ok(Self)
    }
}

impl From<FeedReports> for wire::FeedReports {
    fn from(FeedReports(feeds): FeedReports) -> Self {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let feeds = feeds.into_iter().map(|(id, report)| wire::FeedReport {
            mirror: Some((&id).into()),
            phase: report.phase.into(),
            history: report.history.get(),
            position: report.position.map(ResourceVersion::get),
            millis_since_working: report.since_working.map(millis),
            error: report.error,
        });
        Self { feeds: feeds.collect() }
    }
}

impl TryFrom<wire::FeedReports> for FeedReports {
    type Error = ProtocolError;

    fn try_from(reports: wire::FeedReports) -> Result<Self, ProtocolError> {
        let read = |feed: wire::FeedReport| {
            let report = FeedReport {
                phase: feed.phase(),
                history: History::new(feed.history),
                position: feed.position.map(ResourceVersion::new),
                since_working: feed.millis_since_working.map(Duration::from_millis),
                error: feed.error,
            };
            Ok((mirror(feed.mirror)?, report))
        };
        convert_all(reports.feeds, read).map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reports(phase: FeedPhase) -> FeedReports {
        let report = FeedReport {
            phase,
            history: History::new(2),
            position: Some(ResourceVersion::new(70)),
            since_working: Some(Duration::from_millis(1_500)),
            error: Some("401".to_owned()),
        };
        let [pods, nodes] = ["pods", "nodes"].map(|resource| MirrorId::json("", "v1", resource));
        FeedReports(vec![(pods, report), (nodes, FeedReport::default())])
    }

    #[test]
    fn reports_survive_the_wire_and_an_unknown_phase_counts_as_connecting() {
        let mut sent = wire::FeedReports::from(reports(FeedPhase::Failing));
        assert_eq!(sent.clone().try_into(), Ok(reports(FeedPhase::Failing)));
        sent.feeds[0].phase = 99;
        assert_eq!(sent.try_into(), Ok(reports(FeedPhase::Connecting)));
    }
}
