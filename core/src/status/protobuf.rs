//! Encodes a Status as protobuf.

use super::{Cause, Details, Status};
use crate::protobuf::Message;

/// Encodes a Status, including its envelope.
pub(super) fn of_status(status: &Status) -> Vec<u8> {
    let Status { code, reason, message, details, continue_token } = status;
    let metadata =
        Message::default().text(1, "").text(2, "").text(3, continue_token.as_deref().unwrap_or(""));
    let mut body =
        Message::default().nested(1, &metadata).text(2, "Failure").text(3, message).text(4, reason);
    if let Some(details) = details {
        body = body.nested(5, &of_details(details));
    }
    body.number(6, (*code).into()).enveloped(&Message::type_meta("v1", "Status"))
}

/// Encodes a length-prefixed watch event. `object` must already have its envelope.
pub(super) fn watch_frame(kind: &str, object: &[u8]) -> Vec<u8> {
    let raw = Message::default().bytes(1, object);
    let event = Message::default().text(1, kind).nested(2, &raw).into_bytes();
    let length = u32::try_from(event.len()).expect("a status is far below 4 GiB");
    [&length.to_be_bytes()[..], &event].concat()
}

fn of_details(details: &Details) -> Message {
    let Details { name, group, kind, uid, causes, retry_after_seconds } = details;
    let message = Message::default().text(1, name).text(2, group).text(3, kind);
    let message = causes.iter().fold(message, |message, cause| message.nested(4, &of_cause(cause)));
    message.number(5, (*retry_after_seconds).into()).text(6, uid)
}

fn of_cause(cause: &Cause) -> Message {
    let Cause { reason, message, field } = cause;
    Message::default().text(1, reason).text(2, message).text(3, field)
}
