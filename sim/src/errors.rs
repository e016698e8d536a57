//! Error statuses with kube-apiserver's messages.
//!
//! In the details of an error about an object, `kind` is the resource's plural name, except in a 422.

use weir_core::ResourceVersion;
use weir_core::Status;
use weir_core::status::{Cause, Details};

use crate::catalog::ResourceInfo;

/// The kind of request that gets 410 Expired.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum ExpiredRequest {
    /// A list at a compacted revision.
    List,
    /// A continuation of a list at a compacted revision.
    Page {
        /// Continue token for the remainder at the latest revision.
        fresh: String,
    },
    /// A watch from before an instance's watch history.
    Watch {
        /// The requested revision.
        from: ResourceVersion,
        /// The lowest revision that can be watched.
        lowest: ResourceVersion,
    },
    /// A watch of an uncached resource at a compacted revision.
    UncachedWatch,
}

/// 404 for an object.
pub(crate) fn not_found(info: &ResourceInfo, name: &str) -> Status {
    object_error(info, name, 404, "NotFound", format!("{info} \"{name}\" not found"))
}

/// 409 for a name that is taken.
pub(crate) fn already_exists(info: &ResourceInfo, name: &str) -> Status {
    object_error(info, name, 409, "AlreadyExists", format!("{info} \"{name}\" already exists"))
}

/// 409 for a write with a stale resourceVersion.
pub(crate) fn modified_since(info: &ResourceInfo, name: &str) -> Status {
    let explanation =
        "the object has been modified; please apply your changes to the latest version and try again";
    conflict(info, name, explanation)
}

/// 409 Conflict with the given explanation.
pub(crate) fn conflict(info: &ResourceInfo, name: &str, explanation: &str) -> Status {
    let message = format!("Operation cannot be fulfilled on {info} \"{name}\": {explanation}");
    object_error(info, name, 409, "Conflict", message)
}

/// 422 for an object with one invalid field.
pub(crate) fn invalid(info: &ResourceInfo, name: &str, field: &'static str, detail: &'static str) -> Status {
    let message = format!("{} \"{name}\" is invalid: {field}: {detail}", kind_dot_group(info));
    let mut status = object_error(info, name, 422, "Invalid", message);
    if let Some(details) = &mut status.details {
        details.kind = info.kind.clone().into();
        let reason = if detail.starts_with("Required") { "FieldValueRequired" } else { "FieldValueInvalid" };
        details.causes = vec![Cause { reason: reason.into(), message: detail.into(), field: field.into() }];
    }
    status
}

/// 410 with the message for the kind of request.
pub(crate) fn expired(request: ExpiredRequest) -> Status {
    const PAGE: &str = "The provided continue parameter is too old to display a consistent list result. You can \
        start a new list without the continue parameter, or use the continue token in this response to retrieve \
        the remainder of the results. Continuing with the provided token results in an inconsistent list - \
        objects that were created, modified, or deleted between the time the first chunk was returned and now may \
        show up in the list.";
    let gone = |message: String| Status::new(410, "Expired", message);
    match request {
        ExpiredRequest::List => gone("The resourceVersion for the provided list is too old.".to_owned()),
        ExpiredRequest::Page { fresh } => Status { continue_token: Some(fresh), ..gone(PAGE.to_owned()) },
        ExpiredRequest::Watch { from, lowest } => {
            gone(format!("too old resource version: {from} ({lowest})"))
        }
        ExpiredRequest::UncachedWatch => {
            gone("The resourceVersion for the provided watch is too old.".to_owned())
        }
    }
}

/// 504 for a revision that an instance has not reached. A timed-out wait sets `retry_after_seconds`.
pub(crate) fn too_new(wanted: ResourceVersion, current: ResourceVersion, retry_after_seconds: u32) -> Status {
    let message = format!("Timeout: Too large resource version: {wanted}, current: {current}");
    let cause = Cause {
        reason: "ResourceVersionTooLarge".into(),
        message: "Too large resource version".into(),
        field: "".into(),
    };
    let details = Details { causes: vec![cause], retry_after_seconds, ..Details::default() };
    Status { details: Some(details), ..Status::new(504, "Timeout", message) }
}

/// 404 for an unknown resource in a built-in group.
pub(crate) fn no_such_resource() -> Status {
    let status = Status::new(404, "NotFound", "the server could not find the requested resource");
    Status { details: Some(Details::default()), ..status }
}

/// 405.
pub(crate) fn method_not_allowed() -> Status {
    let message = "the server does not allow this method on the requested resource";
    Status::new(405, "MethodNotAllowed", message).with_details(Details::default())
}

fn object_error(info: &ResourceInfo, name: &str, code: u16, reason: &'static str, message: String) -> Status {
    let details = Details {
        name: name.to_owned().into(),
        group: info.gvr.group.to_string().into(),
        kind: info.gvr.resource.to_string().into(),
        ..Details::default()
    };
    Status { details: Some(details), ..Status::new(code, reason, message) }
}

fn kind_dot_group(info: &ResourceInfo) -> String {
    if info.gvr.group.is_empty() { info.kind.clone() } else { format!("{}.{}", info.kind, info.gvr.group) }
}
