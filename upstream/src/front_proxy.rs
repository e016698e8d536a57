//! Forwards the requests of users that weir has authenticated by client certificate. They use separate
//! connections with the front-proxy certificate, and name the user in request headers.
//!
//! That certificate can act as any user, so two safeguards apply. A request without a user would be
//! authorized as the front proxy itself, so sending one panics. An upstream that does not accept the
//! certificate as a front proxy's would authorize all users as its subject, so each new connection is first
//! tested with a random user name.

mod headers;
mod pair;
#[cfg(test)]
mod tests;

use std::sync::LazyLock;

use http::{HeaderMap, Request, Response};

pub(crate) use self::pair::FrontProxy;
pub use self::{
    headers::{InvalidRemoteUser, RemoteUser, RequestHeaders},
    pair::FrontProxyFiles,
};
use crate::error::ForwardError;
use crate::forward::{Affinity, ForwardedBody, RequestBody};
use crate::instance::Instance;
use crate::pool::Pool;
use crate::pool::credential_state::{Credentials, Party};
pub(crate) use crate::pool::front_proxy_check::prove;
use crate::upstream::Upstream;

/// The connection pool that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Whose {
    /// For requests that authenticate themselves with a token.
    Callers,
    /// For requests sent as the front proxy.
    Front,
    /// For weir's own requests.
    Own,
}

// === impl Whose ===

impl Whose {
    pub(crate) fn pool(self, instance: &Instance) -> &Pool {
        match self {
            Self::Callers => &instance.pool,
            Self::Front => &instance.front,
            Self::Own => &instance.own,
        }
    }

    /// The credential state of a request. weir itself and the users it has authenticated count as known.
    pub(crate) fn party(self, credentials: &Credentials, headers: &HeaderMap) -> Party {
        match self {
            Self::Callers => credentials.party(headers),
            Self::Front | Self::Own => Party::Known,
        }
    }

    /// Checks a request immediately before it is sent.
    ///
    /// # Panics
    ///
    /// If the request would be authenticated as the front proxy itself. A panic stops the process.
    pub(crate) fn check(self, headers: &HeaderMap, names: Option<&RequestHeaders>) {
        if self == Self::Front {
            let is_named = names.is_some_and(|names| names.name_user(headers));
            assert!(is_named, "a request without a user must not be sent as the front proxy");
        }
    }
}

// === impl Upstream ===

impl Upstream {
    /// Like [`Upstream::forward`], but as an authenticated user. Removes the request's token and any
    /// front-proxy headers that the client sent.
    pub async fn forward_as(
        &self,
        user: &RemoteUser,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.name(user, request.headers_mut())?;
        self.forward_over(Whose::Front, request, affinity).await
    }

    /// Like [`Upstream::forward_as`], for an upgrade request; see [`Upstream::upgrade`].
    pub async fn upgrade_as(
        &self,
        user: &RemoteUser,
        mut request: Request<RequestBody>,
        affinity: Affinity,
    ) -> Result<Response<ForwardedBody>, ForwardError> {
        self.name(user, request.headers_mut())?;
        self.upgrade_over(Whose::Front, request, affinity).await
    }

    /// Removes a client's front-proxy headers, under every name that upstream accepts.
    pub fn remove_claims(&self, headers: &mut HeaderMap) {
        static USUAL: LazyLock<RequestHeaders> = LazyLock::new(RequestHeaders::default);
        self.access().front().map_or(&*USUAL, FrontProxy::headers).remove_claims(headers);
    }

    fn name(&self, user: &RemoteUser, headers: &mut HeaderMap) -> Result<(), ForwardError> {
        let front = self.access().front().ok_or_else(ForwardError::no_front_proxy)?;
        user.apply(front.headers(), headers);
        Ok(())
    }
}
