//! Sends the requests that carry the loopback token with weir's own credentials, on weir's own connections.

#[cfg(test)]
mod tests;

use http::{HeaderMap, Request, Response, header};

use super::{ForwardedBody, PoolKind};
use crate::{
    credentials::CredentialStore,
    error::{ConnectError, ForwardError},
    request::RequestBody,
    upstream::{Affinity, Upstream},
};

impl Upstream {
    /// Like [`Upstream::upgrade`], for a request of weir's own.
    pub async fn upgrade_as_weir(
        &self,
        mut request: Request<RequestBody>,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.credentials().apply(request.headers_mut()).await.map_err(ForwardError::Unreachable)?;
        self.upgrade_over(PoolKind::Own, request, Affinity::default()).await
    }

    /// Chooses the credentials for a client's request, and replaces the loopback token with weir's headers.
    pub(super) async fn choose_pool(&self, headers: &mut HeaderMap) -> Result<PoolKind, ForwardError> {
        if !self.has_loopback_token(headers) {
            return Ok(PoolKind::Client);
        }
        self.credentials().apply(headers).await.map_err(ForwardError::Unreachable)?;
        Ok(PoolKind::Own)
    }
}

impl CredentialStore {
    /// Replaces the credentials in `headers` with weir's current ones.
    pub(super) async fn apply(&self, headers: &mut HeaderMap) -> Result<(), ConnectError> {
        headers.remove(header::AUTHORIZATION);
        let mut own =
            Box::pin(self.headers()).await.map_err(|source| ConnectError::Credentials { source })?;
        // As with `kubectl proxy`, a client's `--as` replaces the impersonation that the kubeconfig asks for.
        if headers.get("impersonate-user").is_some_and(|user| !user.is_empty()) {
            headers.extend(
                own.headers.remove(header::AUTHORIZATION).map(|value| (header::AUTHORIZATION, value)),
            );
        } else {
            headers.extend(own.headers);
        }
        Ok(())
    }
}
