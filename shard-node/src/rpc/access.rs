//! Authorizes RPCs. The caller's identity comes from the connection's certificate, never from the request.

use http::Extensions;
use tonic::Status;
use weir_peer::Caller;

/// The classes of methods that require different permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Method {
    /// Live events.
    Session,
    /// Snapshots, logs, counts and windows. Shard nodes use these too, to copy a replica.
    Read,
}

/// Returns the caller, or an error if it is unauthenticated.
pub(super) fn authenticate(extensions: &Extensions) -> Result<Caller, Status> {
    Caller::of(extensions).ok_or_else(|| Status::unauthenticated("the caller is not authenticated"))
}

/// Returns the caller, or an error if it is unauthenticated or may not call the method.
pub(super) fn authorize(extensions: &Extensions, method: Method) -> Result<Caller, Status> {
    let caller = authenticate(extensions)?;
    match (caller, method) {
        (Caller::Proxy | Caller::Trusted, Method::Session | Method::Read)
        | (Caller::Shard { .. }, Method::Read) => Ok(caller),
        (Caller::Shard { .. }, Method::Session) => {
            Err(Status::permission_denied("only proxies may open sessions"))
        }
    }
}
