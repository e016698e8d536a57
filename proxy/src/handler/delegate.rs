//! Passes a request through to upstream.

use std::future::ready;

use futures_util::StreamExt;
use http::header::{ACCEPT_ENCODING, CONTENT_ENCODING, UPGRADE};
use http::request::Parts;
use http::{Request, Response, StatusCode, Version};
use http_body::Body;
use http_body_util::BodyExt;
use weir_core::Status;
use weir_upstream::{RequestBody, is_long_running};

use super::Proxy;
use super::outcome::Delegation;
use super::upstream_watch::{Framing, UpstreamWatch};
use crate::flow_control::cpu::accounting::ConnectionClient;
use crate::flow_control::fallback::{FallbackPermit, LARGE_RESPONSE_BYTES, ListKey};
use crate::pass::Pass;
use crate::passthrough::{CheckedSelector, PassedBody, PassedWatch, asks_for_upgrade};
use crate::request::{ReadRequest, remove_shard_selector};
use crate::response::body::{LongRunning, ProxyBody};
use crate::response::status;

impl Proxy {
    /// Forwards a request. An expired watch gets its 410 event once upstream has allowed it.
    pub(super) async fn delegate(
        &self,
        mut parts: Parts,
        body: RequestBody,
        delegation: Delegation,
    ) -> Response<ProxyBody> {
        let is_expired = delegation.is_expired;
        if is_expired {
            // A tunnel would open before its response could be replaced.
            parts.headers.remove(UPGRADE);
        }
        let response = self.forward(parts, body, delegation).await;
        if is_expired && response.status().is_success() {
            return status::failed_watch(&Status::watch_compacted());
        }
        response
    }

    async fn forward(
        &self,
        mut parts: Parts,
        body: RequestBody,
        delegation: Delegation,
    ) -> Response<ProxyBody> {
        let Delegation { pass, mut permit, mut handover, has_checked_selector, filter, .. } = delegation;
        if let Some(filter) = filter {
            parts.extensions.insert(filter);
        }
        if has_checked_selector {
            parts.extensions.insert(CheckedSelector);
        }
        let read = ReadRequest::parse(&parts, asks_for_upgrade(&parts));
        if read.as_ref().is_ok_and(|request| !request.has_shard_selector())
            && !remove_shard_selector(&mut parts)
        {
            return status::error_response(&parts, &Status::bad_request("cannot parse the query"));
        }
        let is_watch = read.as_ref().is_ok_and(ReadRequest::is_watch);
        let deletions_share_revision =
            read.as_ref().is_ok_and(|request| request.kind_facts().deletions_share_revision);
        let list = read.ok().filter(|_| permit.is_some() && !is_watch).map(|request| ListKey::of(&request));
        if is_watch {
            parts.extensions.insert(PassedWatch);
        }
        if let Some(handover) = &mut handover {
            handover.ask_for_bookmarks(&mut parts);
        }
        if is_watch && permit.is_some() {
            // The watch must move or end between two events, and compression or a tunnel hides their boundaries.
            parts.headers.remove(ACCEPT_ENCODING);
            parts.headers.remove(UPGRADE);
        }
        let is_long_running = is_long_running(&parts.method, &parts.uri);
        let is_http2 = parts.version == Version::HTTP_2;
        let connection = parts.extensions.get().filter(|_| is_watch).cloned();
        let request = Request::from_parts(parts, body);
        // A fallback read should be as reliable as one served from the mirror.
        let response = match list.is_some() {
            true => self.passthrough.forward_read(request, pass).await,
            false => self.passthrough.forward(request, pass).await,
        };
        let (mut parts, body) = response.map(|body| charge_frames(body, connection)).into_parts();
        if is_long_running && parts.status.is_success() {
            parts.extensions.insert(LongRunning { is_watch });
        }
        if let Some(key) = list {
            self.record_list_size(key, &parts, &body);
        }
        // A caller whom upstream refuses must not hold a permit by leaving the error unread.
        permit.take_if(|_| !parts.status.is_success());
        // Only a handover sees where the initial events end. Any other watch gives their permit back now.
        let initial_events = permit.as_mut().and_then(FallbackPermit::take_initial_events);
        let body = match Framing::of(&parts).filter(|_| is_watch) {
            Some(framing) => {
                let mut watch = UpstreamWatch::new(body, pass, framing, self.drain.deadline(), permit);
                watch.deletions_share_revision = deletions_share_revision;
                match handover {
                    Some(handover) => handover.body(watch, initial_events),
                    None => watch.into_body(),
                }
            }
            None => ProxyBody::Passed(Box::new((body, permit))),
        };
        let hides_breaks = is_watch && is_http2 && parts.status == StatusCode::OK;
        Response::from_parts(parts, if hides_breaks { end_on_error(body) } else { body })
    }

    fn record_list_size(&self, key: ListKey, response: &http::response::Parts, body: &PassedBody) {
        let is_compressed = response.headers.contains_key(CONTENT_ENCODING);
        let bytes = if is_compressed { LARGE_RESPONSE_BYTES } else { body.size_hint().lower() };
        self.flow_control.fallback.record_size(key, bytes);
        if response.status.is_success() && body.is_buffered() {
            self.flow_control.fallback.record_complete(key);
        }
    }

    /// Forwards a request without its shard selector to get upstream's own 4xx response. Any
    /// other response is replaced by `error`.
    pub(super) async fn relay_denial(
        &self,
        mut parts: Parts,
        body: RequestBody,
        pass: Pass,
        error: &Status,
    ) -> Response<ProxyBody> {
        let rejection = status::error_response(&parts, error);
        if !remove_shard_selector(&mut parts) {
            return rejection;
        }
        // A tunnel would open before its response could be replaced.
        parts.headers.remove(UPGRADE);
        let response = self.passthrough.forward(Request::from_parts(parts, body), pass).await;
        if response.status().is_client_error() {
            response.map(|body| ProxyBody::Passed(Box::new((body, None))))
        } else {
            rejection
        }
    }
}

/// Counts each frame of a passed watch as work of its connection. The watch holds no guard, since it may be idle for hours, and
/// compression hides where its initial events end.
fn charge_frames(mut body: PassedBody, connection: Option<ConnectionClient>) -> PassedBody {
    if let Some(connection) = connection {
        body.on_frame(move || drop(connection.begin_work()));
    }
    body
}

/// Ends a watch whose upstream connection breaks. A direct client reads EOF there and resumes, whereas a reset
/// stream makes client-go list again. Over HTTP/1.1 an error closes the connection, which is that EOF.
fn end_on_error(body: ProxyBody) -> ProxyBody {
    ProxyBody::stream(body.into_data_stream().take_while(|data| ready(data.is_ok())))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;

    use super::*;
    use crate::flow_control::ClientLimiter;

    #[tokio::test]
    async fn a_frame_of_a_passed_watch_is_work_but_the_open_watch_is_not() {
        let connection = ClientLimiter::default().cpu().connect([127, 0, 0, 1].into());
        let mut body = charge_frames(PassedBody::full("event"), Some(connection.clone()));
        assert!(!connection.has_new_work());
        BodyExt::frame(&mut body).await.unwrap().unwrap();
        assert!(connection.has_new_work() && !connection.has_work());
    }
}
