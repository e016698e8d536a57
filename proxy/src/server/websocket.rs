//! Serves watches over WebSocket, as kube-apiserver does.
//!
//! The handler treats such a watch like any other. Its 200 then becomes a 101, and each event of its body one frame, so
//! the write timeout, the drain and reauthorization apply unchanged. Only a plain handshake is served. Any other is
//! tunnelled, so that each refusal is upstream's own.

mod frames;

use std::sync::Arc;

use aws_lc_rs::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Buf;
use futures_util::{StreamExt, stream};
use http::header::{
    CONNECTION, CONTENT_TYPE, ORIGIN, SEC_WEBSOCKET_ACCEPT, SEC_WEBSOCKET_KEY, SEC_WEBSOCKET_PROTOCOL,
    SEC_WEBSOCKET_VERSION, UPGRADE,
};
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri};
use http_body::Body;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Either, Empty};
use hyper::body::Incoming;
use hyper::upgrade::OnUpgrade;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use tokio::io::{AsyncWrite, AsyncWriteExt};
use tokio::time::timeout;
use tokio_tungstenite::tungstenite::protocol::frame::coding::CloseCode;
use weir_core::mirror::Format;
use weir_upstream::BoxError;

use self::frames::ClientFrame;
use super::WRITE_TIMEOUT;
use crate::auth::certificate::has_protocol_token;
use crate::request::WebSocketWatch;
use crate::response::body::Segments;

/// The constant of RFC 6455 from which a server derives `Sec-WebSocket-Accept`.
const ACCEPT_GUID: &[u8] = b"258EAFA5-E914-47DA-95CA-C5AB0DC85B11";

/// A handshake that upstream is certain to accept.
pub(super) struct Handshake {
    upgrade: OnUpgrade,
    accept: HeaderValue,
    protocol: Option<HeaderValue>,
}

/// A watch that takes over its connection once hyper has sent the 101.
pub(super) struct Session {
    upgrade: OnUpgrade,
    format: Format,
    events: UnsyncBoxBody<Segments, BoxError>,
}

/// The place in which a request leaves its [`Session`] for the connection's task.
pub(super) type SessionSlot = Arc<Mutex<Option<Session>>>;

impl Handshake {
    /// Recognizes a plain handshake, and marks its request for the handler.
    pub(super) fn mark(request: &mut Request<Incoming>) -> Option<Self> {
        let headers = request.headers();
        let is_plain = only(headers, &UPGRADE)?.as_bytes().eq_ignore_ascii_case(b"websocket")
            && request.method() == Method::GET
            && request.body().is_end_stream()
            && only(headers, &SEC_WEBSOCKET_VERSION)? == "13"
            && is_url(only(headers, &ORIGIN)?)
            && has_plain_protocol(headers);
        if !is_plain {
            return None;
        }
        let key = only(headers, &SEC_WEBSOCKET_KEY).filter(|key| !key.is_empty())?;
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, &[key.as_bytes(), ACCEPT_GUID].concat());
        let handshake = Self {
            upgrade: request.extensions().get::<OnUpgrade>()?.clone(),
            accept: HeaderValue::try_from(STANDARD.encode(hash)).ok()?,
            protocol: headers.get(SEC_WEBSOCKET_PROTOCOL).cloned(),
        };
        request.extensions_mut().insert(WebSocketWatch);
        Some(handshake)
    }

    /// Turns the 200 of a watch into a 101, and moves its body to `slot`. Any other response stays as it is.
    pub(super) fn switch<B>(
        self,
        response: Response<B>,
        slot: &SessionSlot,
    ) -> Response<Either<B, Empty<Segments>>>
    where
        B: Body<Data = Segments, Error = BoxError> + Send + 'static,
    {
        let Some(format) = format_of_watch(&response) else { return response.map(Either::Left) };
        let (watch, events) = response.into_parts();
        *slot.lock() = Some(Session { upgrade: self.upgrade, format, events: events.boxed_unsync() });

        let mut response = Response::new(Either::Right(Empty::new()));
        *response.status_mut() = StatusCode::SWITCHING_PROTOCOLS;
        let headers = response.headers_mut();
        headers.insert(UPGRADE, HeaderValue::from_static("websocket"));
        headers.insert(CONNECTION, HeaderValue::from_static("Upgrade"));
        headers.insert(SEC_WEBSOCKET_ACCEPT, self.accept);
        if let Some(protocol) = self.protocol {
            headers.insert(SEC_WEBSOCKET_PROTOCOL, protocol);
        }
        for (name, value) in &watch.headers {
            if name.as_str().starts_with("weir-") {
                headers.append(name, value.clone());
            }
        }
        response
    }
}

impl Session {
    /// Sends the events until either side ends the watch. A watch that fails ends without a close frame.
    pub(super) async fn run(mut self) -> Result<(), BoxError> {
        let (reader, mut writer) = tokio::io::split(TokioIo::new(self.upgrade.await?));
        // As a stream, a frame that is partly read survives the `select!`.
        let mut from_client = Box::pin(stream::unfold(reader, |mut reader| async move {
            Some((frames::read_from_client(&mut reader).await.ok()?, reader))
        }));
        let mut unsent = Segments::default();
        let code = loop {
            tokio::select! {
                frame = from_client.next() => match frame {
                    Some(ClientFrame::Ping(payload)) => {
                        timeout(WRITE_TIMEOUT, send(&mut writer, &frames::pong(&payload)?[..])).await??;
                    }
                    Some(ClientFrame::Invalid) => break CloseCode::Protocol,
                    Some(ClientFrame::Close) | None => break CloseCode::Normal,
                },
                frame = self.events.frame() => {
                    let Some(frame) = frame.transpose()? else { break CloseCode::Normal };
                    let Ok(data) = frame.into_data() else { continue };
                    // The write timeout sees that the body is not polled meanwhile.
                    send(&mut writer, frames::take_events(&mut unsent, &data, self.format)?).await?;
                }
            }
        };
        drop(self.events);
        timeout(WRITE_TIMEOUT, send(&mut writer, &frames::close(code)?[..])).await??;
        Ok(timeout(WRITE_TIMEOUT, writer.shutdown()).await??)
    }
}

async fn send(writer: &mut (impl AsyncWrite + Unpin), mut frames: impl Buf) -> std::io::Result<()> {
    writer.write_all_buf(&mut frames).await?;
    writer.flush().await
}

/// The format of the events. `None` unless the response is the 200 of a watch.
fn format_of_watch<B>(response: &Response<B>) -> Option<Format> {
    if response.status() != StatusCode::OK || response.extensions().get::<WebSocketWatch>().is_none() {
        return None;
    }
    let media_type = response.headers().get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?;
    [Format::Json, Format::Protobuf].into_iter().find(|format| format.media_type() == media_type)
}

/// The value of a header that the request has exactly once.
fn only<'a>(headers: &'a HeaderMap, name: &HeaderName) -> Option<&'a HeaderValue> {
    let mut values = headers.get_all(name).iter();
    let first = values.next()?;
    values.next().is_none().then_some(first)
}

fn is_url(origin: &HeaderValue) -> bool {
    Uri::try_from(origin.as_bytes()).is_ok_and(|url| url.scheme().is_some() && url.host().is_some())
}

/// Whether the request has no subprotocol, or one that is not a token.
fn has_plain_protocol(headers: &HeaderMap) -> bool {
    if !headers.contains_key(SEC_WEBSOCKET_PROTOCOL) {
        return true;
    }
    let is_one = |protocol: &HeaderValue| !protocol.is_empty() && !protocol.as_bytes().contains(&b',');
    only(headers, &SEC_WEBSOCKET_PROTOCOL).is_some_and(is_one) && !has_protocol_token(headers)
}
