//! Adds a `shardSelector` to the requests of a watcher, for which kube has no parameter.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use http::{Request, Response};
use kube::Client;
use kube::client::Body;
use parking_lot::Mutex;
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use tokio::time::Instant;

/// True for the codes with which a server may refuse a selector.
pub(crate) fn is_refusal(code: u16) -> bool {
    matches!(code, 400 | 406 | 500)
}

/// Sends the lists and watches of one collection with one selector.
pub(crate) struct Selecting {
    client: Client,
    path: String,
    /// Empty without a selector.
    parameter: String,
    is_refused: AtomicBool,
    watching_since: Mutex<Option<Instant>>,
    last_watch: Mutex<Option<Instant>>,
    /// A watch that ends sooner has failed.
    shortest_watch: Duration,
}

impl Selecting {
    pub(crate) fn new(
        client: Client,
        path: String,
        selector: Option<&str>,
        shortest_watch: Duration,
    ) -> Arc<Self> {
        let parameter = selector
            .map_or_default(|text| format!("&shardSelector={}", utf8_percent_encode(text, NON_ALPHANUMERIC)));
        Arc::new(Self {
            client,
            path,
            parameter,
            is_refused: AtomicBool::new(false),
            watching_since: Mutex::default(),
            last_watch: Mutex::default(),
            shortest_watch,
        })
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

    /// When the server first accepted a watch since the last call. The watcher itself reports only events and errors.
    pub(crate) fn take_watching_since(&self) -> Option<Instant> {
        self.watching_since.lock().take()
    }

    async fn send(self: Arc<Self>, request: Request<Body>) -> kube::Result<Response<Body>> {
        let (head, _) = request.into_parts();
        let query = head.uri.query().unwrap_or_default();
        let is_watch = query.split('&').any(|pair| pair == "watch=true");
        if !is_watch && !query.split('&').any(|pair| pair.starts_with("continue=")) {
            self.is_refused.store(false, Ordering::Relaxed);
        }
        // The watcher would start the next one without an error or a pause.
        let last_watch = self.last_watch.lock().take();
        if is_watch && last_watch.is_some_and(|at| at.elapsed() < self.shortest_watch) {
            return Err(kube::Error::Service("the last watch ended at once".into()));
        }
        loop {
            let selects = !self.parameter.is_empty() && !self.is_refused.load(Ordering::Relaxed);
            let parameter = if selects { self.parameter.as_str() } else { "" };
            let uri = format!("{}?{query}{parameter}", self.path);
            let mut request = Request::from_parts(head.clone(), Body::empty());
            *request.uri_mut() =
                uri.parse::<http::Uri>().map_err(|error| kube::Error::HttpError(error.into()))?;
            let response = self.client.send(request).await?;
            if is_watch && response.status().is_success() {
                self.watching_since.lock().get_or_insert_with(Instant::now);
                *self.last_watch.lock() = Some(Instant::now());
            }
            if !(selects && is_refusal(response.status().as_u16())) {
                return Ok(response);
            }
            self.refuse();
        }
    }
}
