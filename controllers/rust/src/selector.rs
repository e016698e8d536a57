//! Adds a `shardSelector` to the requests of a watcher, for which kube has no parameter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

/// True for the codes with which a server may refuse a selector.
pub(crate) fn is_refusal(code: u16) -> bool {
    matches!(code, 400 | 406 | 500)
}

/// Sends the lists and watches of one collection with one selector.
pub(crate) struct Selecting {
    client: Client,
    path: String,
    parameter: String,
    is_refused: AtomicBool,
}

impl Selecting {
    pub(crate) fn new(client: Client, path: String, selector: &str) -> Arc<Self> {
        let parameter = format!("&shardSelector={}", utf8_percent_encode(selector, NON_ALPHANUMERIC));
        Arc::new(Self { client, path, parameter, is_refused: AtomicBool::new(false) })
    }

    /// A client that sends every request to the collection, whatever its path.
    pub(crate) fn client(self: Arc<Self>) -> Client {
        let service = tower::service_fn(move |request: Request<Body>| Arc::clone(&self).send(request));
        Client::new(service, "")
    }

    /// Goes without the selector until the next list.
    pub(crate) fn refuse(&self) {
        self.is_refused.store(true, Ordering::Relaxed);
    }

    async fn send(self: Arc<Self>, request: Request<Body>) -> kube::Result<Response<Body>> {
        let (head, _) = request.into_parts();
        let query = head.uri.query().unwrap_or_default();
        if !query.split('&').any(|pair| pair == "watch=true" || pair.starts_with("continue=")) {
            self.is_refused.store(false, Ordering::Relaxed);
        }
        loop {
            let selects = !self.is_refused.load(Ordering::Relaxed);
            let parameter = if selects { self.parameter.as_str() } else { "" };
            let uri = format!("{}?{query}{parameter}", self.path);
            let mut request = Request::from_parts(head.clone(), Body::empty());
            *request.uri_mut() =
                uri.parse::<http::Uri>().map_err(|error| kube::Error::HttpError(error.into()))?;
            let response = self.client.send(request).await?;
            if !(selects && is_refusal(response.status().as_u16())) {
                return Ok(response);
            }
            self.refuse();
        }
    }
}
