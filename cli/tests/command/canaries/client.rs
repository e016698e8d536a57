//! Test client for a weir process, over HTTP/2 or HTTP/1.1.

use std::pin::pin;

use bytes::Bytes;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Body;
use serde_json::{Value, json};
use tokio::time::timeout;
use weir_daemon::{Lifecycle, StopCause};
use weir_upstream::{Affinity, Origin, Role, Upstream, UpstreamOptions};

use super::keys::Keys;
use crate::dev::{LIMIT, Running};

/// A client with its own credentials.
pub(super) struct Client {
    pub(super) name: String,
    weir: Upstream,
    lifecycle: Lifecycle,
    /// The `Authorization` header, if the client uses HTTP/1.1.
    http1: Option<String>,
}

impl Client {
    /// Creates a client from a kubeconfig `user` entry. Pass `keys` if the process was started with them.
    pub(super) async fn of(running: &Running, name: &str, user: Value, keys: Option<&Keys>) -> Self {
        let text = std::fs::read_to_string(running.directory.join("kubeconfig")).unwrap();
        let mut config: Value = serde_json::from_str(&text).unwrap();
        config["users"][0]["user"] = user;
        if let Some(keys) = keys {
            config["clusters"][0]["cluster"]["certificate-authority"] = json!(keys.ca("listener"));
        }
        let path = running.directory.join(format!("kubeconfig-{name}"));
        std::fs::write(&path, config.to_string()).unwrap();
        let (lifecycle, origin) = (Lifecycle::new(), Origin::Kubeconfig { path: Some(path), context: None });
        let weir = Upstream::load(UpstreamOptions::new(origin, Vec::new()), &lifecycle).await.unwrap();
        Self { name: name.to_owned(), weir, lifecycle, http1: None }
    }

    /// Switches to HTTP/1.1 with a bearer token.
    pub(super) fn over_http1(mut self, token: &str) -> Self {
        self.http1 = Some(format!("Bearer {token}"));
        self
    }

    /// Sends a request and returns the status code and body. A watch without a timeout is read up to its first event.
    pub(super) async fn send(&self, method: Method, path: &str, body: &str) -> (u16, String) {
        let request = Request::builder().method(method).uri(path).header(CONTENT_TYPE, "application/json");
        let body = Bytes::from(body.to_owned());
        let is_endless = path.contains("watch=1") && !path.contains("timeoutSeconds");
        let Some(authorization) = &self.http1 else {
            let connection = self.weir.instances()[0].connect(Role::Feed).await.unwrap();
            let request = request.body(body).unwrap();
            let response = timeout(LIMIT, connection.send(request)).await.unwrap().unwrap();
            return read_response(response, is_endless).await;
        };
        // Without an `Upgrade` header, the upgrade path sends a plain HTTP/1.1 request.
        let body = Full::new(body).map_err(|never| match never {}).boxed_unsync();
        let request = request.header(AUTHORIZATION, authorization).body(body).unwrap();
        let response = timeout(LIMIT, self.weir.upgrade(request, Affinity(0))).await.unwrap().unwrap();
        read_response(response, is_endless).await
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.lifecycle.stop(StopCause::Requested);
    }
}

async fn read_response<B: Body<Data = Bytes>>(response: Response<B>, is_endless: bool) -> (u16, String)
where
    B::Error: std::fmt::Debug,
{
    let code = response.status().as_u16();
    let (mut body, mut read) = (pin!(response.into_body()), Vec::new());
    while !(is_endless && read.contains(&b'\n')) {
        let Some(frame) = timeout(LIMIT, body.frame()).await.unwrap() else { break };
        read.extend_from_slice(&frame.unwrap().into_data().unwrap_or_default());
    }
    (code, String::from_utf8_lossy(&read).into_owned())
}
