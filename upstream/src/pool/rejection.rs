//! Finds out whether a 401 is about weir's own credentials. It may also come from an admission webhook, an aggregated
//! API, a kubelet or a proxied workload, and is then the client's to see.

use std::time::Duration;

use bytes::Bytes;
use http::{HeaderValue, StatusCode, header};

use super::{PooledConnection, front_proxy_check};
use crate::{
    credentials::TlsIdentity,
    endpoint::Endpoint,
    metrics::Purpose,
    request::{SELF_SUBJECT_REVIEWS, json_post},
    transport::{self, ConnectOptions, Transport},
};

/// The timeout of the check, including a new connection.
const TIMEOUT: Duration = Duration::from_secs(10);

impl PooledConnection {
    /// Whether `status` rejects weir's certificate or its `authorization`. A 401 does, unless upstream accepts both
    /// for a SelfSubjectReview.
    pub(crate) async fn rejects_weir(
        &mut self,
        endpoint: &Endpoint,
        status: StatusCode,
        authorization: Option<&HeaderValue>,
    ) -> bool {
        let is_anonymous = matches!(self.identity, TlsIdentity::Anonymous | TlsIdentity::AnonymousHttp1);
        if is_anonymous || status != StatusCode::UNAUTHORIZED {
            return false;
        }
        let review = Box::pin(self.authenticate(endpoint, authorization));
        !matches!(tokio::time::timeout(TIMEOUT, review).await, Ok(Some(())))
    }

    async fn authenticate(&mut self, endpoint: &Endpoint, authorization: Option<&HeaderValue>) -> Option<()> {
        let mut transport = match &self.transport {
            // Behind a load balancer, another connection may reach an apiserver that trusts other CAs.
            Transport::Http2(http2) => Transport::Http2(http2.clone()),
            Transport::Http1(_) if self.fingerprint != endpoint.credentials.fingerprint(self.identity) => {
                return None;
            }
            // The unread 401 occupies this connection.
            Transport::Http1(_) => {
                transport::open(endpoint, ConnectOptions::pooled(self.identity)).await.ok()?
            }
        };
        if self.identity.is_front_proxy() {
            return front_proxy_check::verify(endpoint, &mut transport).await.ok();
        }
        let headers = authorization.map(|value| (header::AUTHORIZATION, value.clone())).into_iter().collect();
        let mut review = json_post(SELF_SUBJECT_REVIEWS, headers, Bytes::from_static(b"{}"));
        transport.set_uri(endpoint, &SELF_SUBJECT_REVIEWS, &mut review).ok()?;
        let counted = endpoint.requests.start(Purpose::Review);
        let status = counted.finish(transport.send(review).await).ok()?.status();
        (status != StatusCode::UNAUTHORIZED).then_some(())
    }
}
