//! Sends access reviews and SelfSubjectReviews, with a client's credentials or with weir's own.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, StatusCode, header, uri::PathAndQuery};
use http_body_util::{BodyExt, Limited};
use tokio::time::{Instant, timeout};

use super::{
    PoolKind,
    retry::{RetryPolicy, RetryingRequest, STALL_TIMEOUT},
};
use crate::{
    connection::Role,
    error::ForwardError,
    metrics::Purpose,
    pool::TrafficClass,
    request::{SELF_SUBJECT_REVIEWS, json_post},
    upstream::{Affinity, Upstream},
};

/// The overall timeout of a review.
pub const REVIEW_TIMEOUT: Duration = Duration::from_secs(10);

// A review on a stuck connection needs time for its second attempt.
const _: () = assert!(STALL_TIMEOUT.as_millis() < REVIEW_TIMEOUT.as_millis());

/// The size limit of a review's response, which echoes the request and adds a reason.
const MAX_RESPONSE_BYTES: usize = 1 << 20;

const SELF_SUBJECT_ACCESS_REVIEWS: PathAndQuery =
    PathAndQuery::from_static("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews");
const SUBJECT_ACCESS_REVIEWS: PathAndQuery =
    PathAndQuery::from_static("/apis/authorization.k8s.io/v1/subjectaccessreviews");

/// Upstream's response to a review.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReviewResponse {
    /// 201 if the review was evaluated.
    pub status: StatusCode,
    /// The review with its status, or a Status.
    pub body: Bytes,
}

impl Upstream {
    /// Sends `body`, a SelfSubjectAccessReview in JSON, as the bearer of `authorization`. The header is
    /// forwarded unchanged, so that it is authenticated as it would be on the original request.
    pub async fn review(
        &self,
        authorization: &HeaderValue,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        self.review_as_client(SELF_SUBJECT_ACCESS_REVIEWS, authorization, body, affinity).await
    }

    /// Identifies the bearer of `authorization`. The response is a SelfSubjectReview in JSON.
    pub async fn self_subject_review(
        &self,
        authorization: &HeaderValue,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        self.review_as_client(SELF_SUBJECT_REVIEWS, authorization, Bytes::from_static(b"{}"), affinity).await
    }

    /// Sends `body`, a SubjectAccessReview in JSON, with weir's credentials. A 401 or 403 concerns weir, not
    /// the user under review.
    pub async fn review_subject(
        &self,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        let review = async {
            let mut headers = HeaderMap::new();
            self.credentials().apply(&mut headers).await.map_err(ForwardError::Unreachable)?;
            self.send_review(PoolKind::Own, SUBJECT_ACCESS_REVIEWS, headers, body, affinity).await
        };
        timeout(REVIEW_TIMEOUT, review).await.map_err(|_| ForwardError::Timeout)?
    }

    async fn review_as_client(
        &self,
        path: PathAndQuery,
        authorization: &HeaderValue,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        let mut headers = HeaderMap::from_iter([(header::AUTHORIZATION, authorization.clone())]);
        let pool = self.choose_pool(&mut headers).await?;
        let review = self.send_review(pool, path, headers, body, affinity);
        timeout(REVIEW_TIMEOUT, review).await.map_err(|_| ForwardError::Timeout)?
    }

    async fn send_review(
        &self,
        pool: PoolKind,
        path: PathAndQuery,
        headers: HeaderMap,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        let mut request = json_post(path, headers, body);
        request.headers_mut().insert(header::USER_AGENT, Role::Review.user_agent());
        let request = RetryingRequest::new(self, request, pool, TrafficClass::Reviews, RetryPolicy::Once);
        let counted = self.requests().start(Purpose::Review);
        let sent_at = Instant::now();
        let response = counted.finish(request.send(&self.instances_by_preference(affinity)).await)?;
        self.server_headers().record(&response, sent_at);
        let status = response.status();
        let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect().await;
        Ok(ReviewResponse { status, body: body.map_err(ForwardError::Response)?.to_bytes() })
    }
}
