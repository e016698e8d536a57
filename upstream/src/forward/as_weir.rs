//! Sends the requests that carry the loopback token with weir's own credentials, on weir's own connections.

#[cfg(test)]
mod tests;

use http::{HeaderMap, StatusCode, header};

use super::PoolKind;
use crate::{
    credentials::ReloadCause,
    error::{ConnectError, ForwardError},
    upstream::Upstream,
};

/// The credentials with which a client's request goes upstream.
#[derive(Clone, Copy, Debug)]
pub(super) enum Sender {
    /// The client's own, if it has any.
    Client,
    /// weir's, of this generation.
    Weir { generation: u64 },
}

impl Sender {
    pub(super) fn pool(self) -> PoolKind {
        match self {
            Self::Client => PoolKind::Client,
            Self::Weir { .. } => PoolKind::Own,
        }
    }
}

impl Upstream {
    /// Chooses the credentials for a client's request, and replaces the loopback token with weir's headers.
    pub(super) async fn choose_sender(&self, headers: &mut HeaderMap) -> Result<Sender, ForwardError> {
        if !self.has_loopback_token(headers) {
            return Ok(Sender::Client);
        }
        headers.remove(header::AUTHORIZATION);
        let own = Box::pin(self.credentials().headers()).await;
        let mut own =
            own.map_err(|source| ForwardError::Unreachable(ConnectError::Credentials { source }))?;
        // As with `kubectl proxy`, a client's `--as` replaces the impersonation that the kubeconfig asks for.
        if headers.get("impersonate-user").is_some_and(|user| !user.is_empty()) {
            headers.extend(
                own.headers.remove(header::AUTHORIZATION).map(|value| (header::AUTHORIZATION, value)),
            );
        } else {
            headers.extend(own.headers);
        }
        Ok(Sender::Weir { generation: own.generation })
    }

    /// Has weir's credentials reloaded if upstream has rejected them, so that the client's next request works.
    pub(super) fn reload_if_rejected(&self, sender: Sender, status: StatusCode) {
        if let Sender::Weir { generation } = sender
            && status == StatusCode::UNAUTHORIZED
        {
            drop(self.credentials().request_reload(ReloadCause::Unauthorized, generation));
        }
    }
}
