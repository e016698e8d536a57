//! SubjectAccessReviews that weir sends with its own credentials, for users that it has authenticated.

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Method, Request, StatusCode, header, uri::PathAndQuery};
use http_body_util::{BodyExt, Limited};

use crate::connection::Role;
use crate::credentials::ReloadCause;
use crate::error::{ConnectError, ForwardError};
use crate::forward::retry::Repeat;
use crate::forward::{
    Affinity, REVIEW_BYTES, REVIEW_LIMIT, REVIEW_PATIENCE, RequestBody, ReviewResponse, full,
};
use crate::front_proxy::Whose;
use crate::pool::class::Traffic;
use crate::upstream::Upstream;

const REVIEW_PATH: PathAndQuery =
    PathAndQuery::from_static("/apis/authorization.k8s.io/v1/subjectaccessreviews");

// === impl Upstream ===

impl Upstream {
    /// Sends `body`, a SubjectAccessReview in JSON, with weir's credentials. A 401 or 403 concerns weir, not
    /// the user under review.
    pub async fn review_subject(
        &self,
        body: Bytes,
        affinity: Affinity,
    ) -> Result<ReviewResponse, ForwardError> {
        let asked = tokio::time::timeout(REVIEW_LIMIT, self.ask_about(body, affinity));
        asked.await.map_err(|_| ForwardError::Timeout)?
    }

    async fn ask_about(&self, body: Bytes, affinity: Affinity) -> Result<ReviewResponse, ForwardError> {
        let answer = self.ask_once(body.clone(), affinity).await?;
        let (generation, answer) = answer;
        if answer.status != StatusCode::UNAUTHORIZED
            || !self.access().reload(ReloadCause::Unauthorized, generation).await
        {
            return Ok(answer);
        }
        Ok(self.ask_once(body, affinity).await?.1)
    }

    async fn ask_once(&self, body: Bytes, affinity: Affinity) -> Result<(u64, ReviewResponse), ForwardError> {
        let shown = self.access().headers().await;
        let shown =
            shown.map_err(|source| ForwardError::Unreachable(ConnectError::Credentials { source }))?;
        // A review has no side effects, so it can be retried.
        let how = (Repeat::Once { patience: Some(REVIEW_PATIENCE) }, Traffic::Reviews);
        let request = question(body, shown.headers);
        let answer = self.exchange_over(Whose::Own, (request, how), affinity).await?;
        let status = answer.status();
        let body = Limited::new(answer.into_body(), REVIEW_BYTES);
        let body = body.collect().await.map_err(ForwardError::Answer)?.to_bytes();
        Ok((shown.generation, ReviewResponse { status, body }))
    }
}

fn question(body: Bytes, shown: HeaderMap) -> Request<RequestBody> {
    let json = HeaderValue::from_static("application/json");
    let mut request = Request::new(full(body));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = REVIEW_PATH.into();
    let headers = request.headers_mut();
    headers.extend(shown);
    headers.insert(header::CONTENT_TYPE, json.clone());
    headers.insert(header::ACCEPT, json);
    headers.insert(header::USER_AGENT, Role::Review.user_agent());
    request
}
