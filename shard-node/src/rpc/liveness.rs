//! The gRPC service that reports whether the feeds of this process work.

use std::sync::Arc;

use tonic::{Request, Response, Status};
use weir_proto::liveness::ReportRequest;
use weir_proto::{FollowedReports, wire};

use super::access::{self, Method};
use crate::feed_registry::FeedRegistry;

/// Reports on the feeds of this process.
#[derive(Debug)]
pub struct LivenessService(pub Arc<FeedRegistry>);

#[tonic::async_trait]
impl wire::liveness_server::Liveness for LivenessService {
    async fn report(
        &self,
        request: Request<wire::ReportRequest>,
    ) -> Result<Response<wire::FeedReports>, Status> {
        access::authorize(request.extensions(), Method::Read)?;
        let wants_followed = FollowedReports::are_requested(&request);
        ReportRequest::try_from(request.into_inner())?;
        if wants_followed {
            return Ok(self.0.followed_reports().into_response());
        }
        Ok(Response::new(self.0.reports().into()))
    }
}
