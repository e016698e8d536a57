//! Tells a client that its certificate was ignored: in a warning, and in the message of a 401 or 403.

use std::future::ready;

use http::header::{CONTENT_LENGTH, WARNING};
use http::{HeaderValue, Response, StatusCode};
use http_body::Body;
use http_body_util::BodyExt;
use weir_core::protobuf::{Fields, Message, Value};

use crate::response::body::ProxyBody;

const EXPLANATION: &str = "weir ignored the client certificate, so the caller is its token's user or anonymous; \
    label the pod weir.dev/route=off, or enable client certificates in weir (--client-ca-file, or \
    the chart's clientCertificates.secretName)";

/// A longer body, or one of unknown length, is not the apiserver's denial.
const MAX_STATUS_BYTES: u64 = 64 << 10;

pub(super) async fn explain(response: &mut Response<ProxyBody>) {
    if let Ok(warning) = HeaderValue::try_from(format!("299 - \"{EXPLANATION}\"")) {
        response.headers_mut().append(WARNING, warning);
    }
    let is_denial = matches!(response.status(), StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN);
    if !is_denial || response.body().size_hint().upper().is_none_or(|bytes| bytes > MAX_STATUS_BYTES) {
        return;
    }
    *response.body_mut() = match response.body_mut().collect().await {
        Ok(body) => {
            let body = body.to_bytes();
            let explained = explain_in_json(&body).or_else(|| explain_in_protobuf(&body));
            if explained.is_some() {
                response.headers_mut().remove(CONTENT_LENGTH);
            }
            ProxyBody::full(explained.map_or(body, Into::into))
        }
        Err(error) => ProxyBody::stream(futures_util::stream::once(ready(Err(error)))),
    };
}

fn explain_in_json(body: &[u8]) -> Option<Vec<u8>> {
    let mut status =
        serde_json::from_slice::<serde_json::Value>(body).ok().filter(|body| body["kind"] == "Status")?;
    status["message"] = format!("{}: {EXPLANATION}", status["message"].as_str()?).into();
    Some(format!("{status}\n").into_bytes())
}

fn explain_in_protobuf(body: &[u8]) -> Option<Vec<u8>> {
    const RAW: u32 = 2;
    const MESSAGE: u32 = 3;
    let status = field(body.strip_prefix(b"k8s\0")?, RAW)?;
    let message = format!("{}: {EXPLANATION}", str::from_utf8(field(status, MESSAGE)?).ok()?);
    // Of two values of a field, the last counts.
    let status = [status, &Message::default().text(MESSAGE, &message).into_bytes()].concat();
    Some([Message::envelope(&Message::type_meta("v1", "Status"), status.len()), status].concat())
}

fn field(message: &[u8], number: u32) -> Option<&[u8]> {
    match Fields::new(message).ok()?.map_while(Result::ok).find(|field| field.number == number)?.value {
        Value::Bytes(span) => Some(span.of(message)),
        Value::Varint(_) | Value::Fixed => None,
    }
}
