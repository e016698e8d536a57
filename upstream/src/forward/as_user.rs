//! Forwards the requests of users that weir has authenticated by client certificate. They use separate
//! connections with the front-proxy certificate, and name the user in request headers.
//!
//! That certificate can act as any user, so two safeguards apply. A request without a user would be
//! authorized as the front proxy itself, so sending one panics. An upstream that does not accept the
//! certificate as a front proxy's would authorize all users as its subject, so each new connection is first
//! tested with a random user name.

#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use http::{HeaderMap, Request, Response};

use super::{ForwardedBody, PoolKind};
use crate::{
    error::ForwardError,
    front_proxy::{FrontProxy, RemoteUser, RequestHeaders},
    request::RequestBody,
    upstream::{Affinity, Upstream},
};

impl Upstream {
    /// Like [`Upstream::forward`], but as an authenticated user. Removes the request's token and any
    /// front-proxy headers that the client sent.
    pub async fn forward_as(
        &self,
        user: &RemoteUser,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.set_user(user, request.headers_mut())?;
        self.forward_over(PoolKind::FrontProxy, request, affinity).await
    }

    /// Like [`Upstream::forward_as`], for an upgrade request; see [`Upstream::upgrade`].
    pub async fn upgrade_as(
        &self,
        user: &RemoteUser,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.set_user(user, request.headers_mut())?;
        self.upgrade_over(PoolKind::FrontProxy, request, affinity).await
    }

    /// Removes a client's front-proxy headers, under every name that upstream accepts.
    pub fn remove_claims(&self, headers: &mut HeaderMap) {
        static DEFAULT: LazyLock<RequestHeaders> = LazyLock::new(RequestHeaders::default);
        self.credentials().front_proxy().map_or(&*DEFAULT, FrontProxy::headers).remove_claims(headers);
    }

    pub(super) fn set_user(&self, user: &RemoteUser, headers: &mut HeaderMap) -> Result<(), ForwardError> {
        let front_proxy = self.credentials().front_proxy().ok_or_else(ForwardError::no_front_proxy)?;
        user.apply(front_proxy.headers(), headers);
        Ok(())
    }
}
