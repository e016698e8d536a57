//! Constructors for the errors that weir returns itself, each matching one of kube-apiserver's.

use std::borrow::Cow;

use super::{Cause, Details, Status};
use crate::resource_version::ResourceVersion;

/// kube-apiserver's response body for a request timeout. It is always JSON and has no `kind` or `apiVersion`.
pub const DEADLINE_BODY: &str = "{\"metadata\":{},\"status\":\"Failure\",\"message\":\"Timeout: request did not complete \
    within the allotted timeout\",\"reason\":\"Timeout\",\"details\":{},\"code\":504}\n";

/// Errors in the request.
impl Status {
    /// 400 `BadRequest`.
    pub fn bad_request(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(400, "BadRequest", message)
    }

    /// 401: the credential is not recognized.
    pub fn unauthorized() -> Self {
        Self::new(401, "Unauthorized", "Unauthorized")
    }

    /// 405: a built-in resource does not support the method.
    pub fn method_not_allowed() -> Self {
        let message = "the server does not allow this method on the requested resource";
        Self::new(405, "MethodNotAllowed", message).with_details(Details::default())
    }

    /// 406: no acceptable media type is available.
    pub fn not_acceptable(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(406, "NotAcceptable", message)
    }
}

/// Errors about the requested resourceVersion or the cache's state.
impl Status {
    /// 410: a list's resourceVersion has been compacted.
    pub fn list_too_old() -> Self {
        Self::new(410, "Expired", "The resourceVersion for the provided list is too old.")
    }

    /// 410: a watch's resourceVersion has been compacted.
    pub fn watch_compacted() -> Self {
        Self::new(410, "Expired", "The resourceVersion for the provided watch is too old.")
    }

    /// 410: a watch's resourceVersion is below the floor. Send it as an `ERROR` event in a 200 response,
    /// because clients relist only on that.
    pub fn watch_too_old(from: ResourceVersion, floor: ResourceVersion) -> Self {
        Self::new(410, "Expired", format!("too old resource version: {from} ({floor})"))
    }

    /// 504 with `Retry-After`: timed out waiting for a future resourceVersion.
    pub fn too_large_resource_version(requested: ResourceVersion, current: ResourceVersion) -> Self {
        let mut status = Self::beyond_resource_version(requested, current);
        status.details.get_or_insert_default().retry_after_seconds = 1;
        status
    }

    /// 504 without `Retry-After`: kube-apiserver's immediate response to a future resourceVersion of a
    /// resource that has no watch cache.
    pub fn beyond_resource_version(requested: ResourceVersion, current: ResourceVersion) -> Self {
        let message = format!("Timeout: Too large resource version: {requested}, current: {current}");
        let cause = Cause {
            reason: "ResourceVersionTooLarge".into(),
            message: "Too large resource version".into(),
            field: "".into(),
        };
        Self::new(504, "Timeout", message).with_details(Details { causes: vec![cause], ..Details::default() })
    }
}

/// Server-side errors.
impl Status {
    /// 429: the client should retry later.
    pub fn too_many_requests(message: impl Into<Cow<'static, str>>, retry_after_seconds: u32) -> Self {
        Self::new(429, "TooManyRequests", message).with_details(Details::retry_after(retry_after_seconds))
    }

    /// 500 without a reason, which is how kube-apiserver reports errors that are not API errors.
    pub fn unclassified(message: impl Into<Cow<'static, str>>) -> Self {
        Self::new(500, "", message)
    }

    /// 503: no backend can serve the request now.
    pub fn service_unavailable(message: impl Into<Cow<'static, str>>, retry_after_seconds: u32) -> Self {
        Self::new(503, "ServiceUnavailable", message).with_details(Details::retry_after(retry_after_seconds))
    }

    /// 504 `Timeout`.
    pub fn timeout(message: &str, retry_after_seconds: u32) -> Self {
        Self::new(504, "Timeout", format!("Timeout: {message}"))
            .with_details(Details::retry_after(retry_after_seconds))
    }
}

impl Details {
    /// Details with only `retryAfterSeconds`, which is omitted if 0.
    pub(crate) fn retry_after(seconds: u32) -> Self {
        Self { retry_after_seconds: seconds, ..Self::default() }
    }
}
