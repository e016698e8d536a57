//! The reports on the feeds that a node follows, for a proxy that does not hear those feeds or has to choose among them.
//!
//! A `Report` call asks for them with metadata, and gets them in place of the node's own feeds. The response's metadata
//! names the feeds' nodes, each with its number of reports.

use std::collections::BTreeMap;

use tonic::{Request, Response};
use weir_core::MirrorId;

use crate::liveness::{FeedReport, FeedReports, ReportRequest};
use crate::metadata::FOLLOWED;
use crate::wire;

/// The reports on followed feeds, by the address of the feeds' node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FollowedReports(pub BTreeMap<String, Vec<(MirrorId, FeedReport)>>);

impl FollowedReports {
    /// The call that asks for them.
    pub fn request() -> Request<wire::ReportRequest> {
        let mut request = Request::new(ReportRequest.into());
        request.metadata_mut().insert(FOLLOWED, 1.into());
        request
    }

    /// Whether a call asks for them.
    pub fn are_requested(request: &Request<wire::ReportRequest>) -> bool {
        request.metadata().contains_key(FOLLOWED)
    }

    /// The response that carries them.
    pub fn into_response(self) -> Response<wire::FeedReports> {
        let nodes: Vec<_> =
            self.0.iter().map(|(node, reports)| format!("{node}={}", reports.len())).collect();
        let mut response = Response::new(FeedReports(self.0.into_values().flatten().collect()).into());
        if let Ok(nodes) = nodes.join(" ").parse() {
            response.metadata_mut().insert(FOLLOWED, nodes);
        }
        response
    }

    /// The reports of a response. `None` if it is malformed.
    pub fn of(response: Response<wire::FeedReports>) -> Option<Self> {
        let (metadata, reports, _) = response.into_parts();
        let mut reports = FeedReports::try_from(reports).ok()?.0.into_iter();
        let nodes = metadata.get(FOLLOWED)?.to_str().ok()?.split_whitespace().map(|word| {
            let (node, count) = word.split_once('=')?;
            Some((node.to_owned(), reports.by_ref().take(count.parse().ok()?).collect()))
        });
        nodes.collect::<Option<_>>().map(Self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_keep_their_nodes_and_are_malformed_without_them() {
        let report = |resource| (MirrorId::json("", "v1", resource), FeedReport::default());
        let sent = FollowedReports(
            [
                ("[::1]:1".to_owned(), vec![report("pods"), report("nodes")]),
                ("b:2".to_owned(), vec![report("services")]),
            ]
            .into(),
        );
        assert_eq!(FollowedReports::of(sent.clone().into_response()), Some(sent));
        assert_eq!(FollowedReports::of(Response::new(FeedReports(vec![report("pods")]).into())), None);
    }
}
