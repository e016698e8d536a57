//! An apiserver in memory, with one Lease and two collections. It ignores selectors.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;

use bytes::Bytes;
use futures_util::stream;
use http::{Method, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use serde_json::{Value, json};

use crate::slots::slot_of;

#[derive(Default)]
pub(super) struct Server {
    pub(super) lease: Option<Value>,
    /// The items by resource.
    pub(super) objects: BTreeMap<&'static str, Vec<Value>>,
    /// Events for the next watch, which then ends, by resource.
    pub(super) events: BTreeMap<&'static str, Vec<Value>>,
    /// An event for each watch of Secrets that starts at another revision.
    pub(super) shared_event: Option<Value>,
    /// The URIs of the lists and watches, without the checks at start.
    pub(super) reads: Vec<String>,
    /// Requests whose method and URI contain the text get the code; with 200, an empty body.
    pub(super) refusal: Option<(&'static str, u16)>,
    /// Changes of the table are applied, and answered with 504.
    pub(super) loses_changes: bool,
    /// Lists get no answer.
    pub(super) hangs: bool,
    /// A watch without events gets a response, so that it times out and starts again.
    pub(super) accepts_idle_watches: bool,
}

type ResponseBody = UnsyncBoxBody<Bytes, Infallible>;

pub(super) type Shared = Arc<Mutex<Server>>;

pub(super) fn uid_in(slot: u8) -> String {
    (0..100_000).map(|n| format!("{n}-uid-of-an-object")).find(|uid| slot_of(uid) == slot).unwrap()
}

pub(super) fn object(name: &str, slot: u8, revision: u32) -> Value {
    json!({ "metadata": { "name": name, "uid": uid_in(slot), "resourceVersion": revision.to_string() } })
}

fn respond(code: u16, body: String) -> Response<ResponseBody> {
    Response::builder().status(code).body(Full::from(body).boxed_unsync()).unwrap()
}

fn failure(code: u16) -> Response<ResponseBody> {
    respond(
        code,
        json!({ "kind": "Status", "status": "Failure", "message": "refused", "code": code }).to_string(),
    )
}

/// A watch without events, which the watcher ends after its timeout.
fn idle_watch() -> Response<ResponseBody> {
    Response::new(StreamBody::new(stream::pending()).boxed_unsync())
}

impl Server {
    /// `None` is a request that gets no answer.
    fn answer(&mut self, method: &Method, uri: &str, body: &[u8]) -> Option<Response<ResponseBody>> {
        let is_access_check = uri.split('&').any(|pair| matches!(pair, "limit=1" | "timeoutSeconds=1"));
        if !uri.contains("/leases") && !is_access_check {
            self.reads.push(uri.to_owned());
        }
        if let Some((text, code)) = self.refusal
            && format!("{method} {uri}").contains(text)
        {
            return Some(if code == 200 { respond(code, String::new()) } else { failure(code) });
        }
        if uri.contains("/leases") {
            return Some(self.answer_lease(method, uri.contains("dryRun=All"), body));
        }
        let resource = if uri.contains("/secrets") { "secrets" } else { "configmaps" };
        if uri.contains("watch=true") {
            let events = if is_access_check { None } else { self.take_events(resource, uri) };
            let Some(events) = events else {
                return (is_access_check || self.accepts_idle_watches).then(idle_watch);
            };
            let lines: Vec<_> = events.iter().map(Value::to_string).collect();
            return Some(respond(200, lines.join("\n") + "\n"));
        }
        if self.hangs {
            return None;
        }
        let items = self.objects.get(resource).cloned().unwrap_or_default();
        Some(respond(200, json!({ "metadata": { "resourceVersion": "50" }, "items": items }).to_string()))
    }

    fn take_events(&mut self, resource: &str, uri: &str) -> Option<Vec<Value>> {
        let Some(event) = self.shared_event.as_ref().filter(|_| resource == "secrets") else {
            return self.events.remove(resource);
        };
        let revision = event["object"]["metadata"]["resourceVersion"].as_str().unwrap();
        (!uri.contains(&format!("resourceVersion={revision}"))).then(|| vec![event.clone()])
    }

    fn answer_lease(&mut self, method: &Method, is_dry_run: bool, body: &[u8]) -> Response<ResponseBody> {
        let lease = match (method.as_str(), self.lease.clone()) {
            ("POST", Some(_)) => return failure(409),
            ("POST", None) => {
                let mut lease: Value = serde_json::from_slice(body).unwrap();
                lease["metadata"]["uid"] = json!(rand::random::<u64>().to_string());
                lease
            }
            (_, None) => return failure(404),
            ("PATCH", Some(mut lease)) => {
                let patch: json_patch::Patch = serde_json::from_slice(body).unwrap();
                if json_patch::patch(&mut lease, &patch).is_err() {
                    return failure(422);
                }
                lease
            }
            (_, Some(lease)) => lease,
        };
        let response = respond(200, lease.to_string());
        if !is_dry_run {
            self.lease = Some(lease);
        }
        if self.loses_changes && String::from_utf8_lossy(body).contains("replace") {
            failure(504)
        } else {
            response
        }
    }
}

async fn handle(server: Shared, request: Request<Body>) -> Result<Response<ResponseBody>, Infallible> {
    let (head, body) = request.into_parts();
    let body = body.collect().await.unwrap().to_bytes();
    let response = server.lock().answer(&head.method, &head.uri.to_string(), &body);
    match response {
        Some(response) => Ok(response),
        None => std::future::pending().await,
    }
}

pub(super) fn client(server: &Shared) -> Client {
    let server = Arc::clone(server);
    Client::new(tower::service_fn(move |request: Request<Body>| handle(Arc::clone(&server), request)), "ops")
}
