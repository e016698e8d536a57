//! Tells an apiserver's responses from those of a gateway in front of it.
//!
//! An ingress that has lost its route responds with 404, and a firewall with 403. Taken at their word, they would say
//! that a resource or a permission is gone. An apiserver puts `Audit-Id` on every response. Behind a gateway that drops the
//! header, a `Status` is accepted instead. Otherwise it is not, since gateways such as Teleport write their own.

use http::{HeaderMap, Response, StatusCode};
use serde::Deserialize;

#[derive(Deserialize)]
struct Typed {
    kind: String,
}

/// Whether a response shows that an apiserver is reachable, however unhealthy.
pub(crate) fn is_from_apiserver<B>(response: &Response<B>) -> bool {
    !lacks_backend(response)
        && (response.status() != StatusCode::NOT_FOUND || has_audit_id(response.headers()))
}

/// Whether a response is that of a load balancer without a backend.
pub(crate) fn lacks_backend<B>(response: &Response<B>) -> bool {
    response.status() >= StatusCode::BAD_GATEWAY && !has_audit_id(response.headers())
}

/// Whether an error would say something about a resource, but does not come from an apiserver. A gateway's 401, 429 and
/// 5xx mean what the apiserver's do. `expects_audit_id` tells whether the header arrives with successful responses.
pub(crate) fn is_refusal(
    status: StatusCode,
    headers: &HeaderMap,
    body: &[u8],
    expects_audit_id: bool,
) -> bool {
    let is_status = || serde_json::from_slice(body).is_ok_and(|Typed { kind }| kind == "Status");
    status.is_client_error()
        && !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::TOO_MANY_REQUESTS)
        && !has_audit_id(headers)
        && (expects_audit_id || !is_status())
}

pub(crate) fn has_audit_id(headers: &HeaderMap) -> bool {
    headers.contains_key("audit-id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_needs_an_audit_id_or_a_status() {
        for (code, has_audit_id, body, expected) in [
            (404_u16, false, "<html>Not Found</html>", true),
            (404, false, r#"{"message":"no Route matched with those values"}"#, true),
            (403, false, "", true),
            (410, false, "gone", true),
            (404, true, "404 page not found", false),
            (404, false, r#"{"kind":"Status","code":404}"#, false),
            (401, false, "", false),
            (429, false, "", false),
            (503, false, "", false),
        ] {
            let response = Response::builder().status(code);
            let response = if has_audit_id { response.header("audit-id", "1") } else { response };
            let response = response.body(()).unwrap();
            let is_gateways = is_refusal(response.status(), response.headers(), body.as_bytes(), false);
            assert_eq!(is_gateways, expected, "{code} {body}");
            assert_eq!(is_from_apiserver(&response), has_audit_id || !matches!(code, 404 | 503), "{code}");
        }
    }
}
