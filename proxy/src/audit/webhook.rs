//! The audit webhook backend, configured by a kubeconfig.
//!
//! A failed batch is resent, so the webhook may receive duplicates, as from kube-apiserver. After a failure,
//! the next address of the webhook's host is tried.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Method, Request, StatusCode};
use tokio_util::sync::CancellationToken;
use weir_upstream::{ConnectError, Connection, Role, SendError, Upstream};

use super::sink::{Source, Writer};

/// The timeout for one batch at one address. Audited reads pass through if the queue fills meanwhile.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why a batch was not delivered.
#[derive(Debug, thiserror::Error)]
pub(crate) enum WebhookError {
    /// Connecting failed.
    #[error("connect to the webhook")]
    Connect(#[from] ConnectError),
    /// The request failed.
    #[error("send to the webhook")]
    Send(#[from] SendError),
    /// The request timed out.
    #[error("the webhook request timed out")]
    Late,
    /// The webhook returned a non-2xx status.
    #[error("the webhook responded with {0}")]
    Refused(StatusCode),
}

/// Sends events to a webhook.
#[derive(Debug)]
pub struct Webhook {
    upstream: Upstream,
    connection: Option<Connection>,
    /// Counts failures, and so selects the address for the next connection.
    failures: usize,
}

impl Webhook {
    /// Creates a client for the server in `upstream`, without connecting.
    pub fn new(upstream: Upstream) -> Self {
        Self { upstream, connection: None, failures: 0 }
    }

    /// Sends events until `stop` is cancelled, then flushes the queue without retries.
    pub async fn run(self, source: Source, stop: CancellationToken) {
        source.write_to(self, stop).await;
    }

    async fn send(&mut self, lines: &[Bytes]) -> Result<(), WebhookError> {
        let connection = match self.connection.take().filter(|connection| !connection.is_closed()) {
            Some(connection) => connection,
            None => {
                let instances = self.upstream.instances();
                let instance = instances.get(self.failures % instances.len().max(1));
                instance.ok_or(ConnectError::NoInstance)?.connect(Role::Audit).await?
            }
        };
        let mut request = Request::new(event_list(lines));
        *request.method_mut() = Method::POST;
        request.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        let response = connection.send(request).await?;
        if !response.status().is_success() {
            return Err(WebhookError::Refused(response.status()));
        }
        self.connection = Some(connection);
        Ok(())
    }
}

impl Writer for Webhook {
    type Error = WebhookError;
    // kube-apiserver's default maximum batch size.
    const MAX_BATCH: usize = 400;

    async fn write(&mut self, lines: &[Bytes]) -> (usize, Result<(), WebhookError>) {
        let mut last_error = WebhookError::Connect(ConnectError::NoInstance);
        for _ in 0..self.upstream.instances().len() {
            let sent = tokio::time::timeout(REQUEST_TIMEOUT, self.send(lines)).await;
            match sent.unwrap_or(Err(WebhookError::Late)) {
                Ok(()) => return (lines.len(), Ok(())),
                Err(error) => last_error = error,
            }
            self.failures = self.failures.wrapping_add(1);
        }
        (0, Err(last_error))
    }
}

fn event_list(lines: &[Bytes]) -> Bytes {
    let mut text = br#"{"kind":"EventList","apiVersion":"audit.k8s.io/v1","metadata":{},"items":["#.to_vec();
    for (index, line) in lines.iter().enumerate() {
        if index > 0 {
            text.push(b',');
        }
        text.extend_from_slice(line);
    }
    text.extend_from_slice(b"]}\n");
    text.into()
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;
    use std::sync::Arc;

    use http::{Response, Uri};
    use http_body_util::Empty;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use parking_lot::Mutex;
    use tokio::net::TcpListener;
    use weir_daemon::Lifecycle;
    use weir_upstream::{Origin, UpstreamOptions};

    use super::*;

    /// Starts a server that responds with `status` and records that it did. Without a status it drops each
    /// connection.
    async fn server(lifecycle: &Lifecycle, status: Option<u16>, responses: &Arc<Mutex<Vec<u16>>>) -> Uri {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap()).parse().unwrap();
        let responses = Arc::clone(responses);
        lifecycle.spawn("webhook", async move {
            while let Ok((stream, _)) = listener.accept().await {
                let Some(status) = status else { continue };
                let service = service_fn(|_| {
                    responses.lock().push(status);
                    let response = Response::builder().status(status).body(Empty::<Bytes>::new()).unwrap();
                    std::future::ready(Ok::<_, Infallible>(response))
                });
                let mut builder = http1::Builder::new();
                let _ = builder.keep_alive(false).serve_connection(TokioIo::new(stream), service).await;
            }
        });
        url
    }

    #[tokio::test]
    async fn events_go_to_the_address_that_takes_them_and_stay_there() {
        let lifecycle = Lifecycle::new();
        let responses = Arc::default();
        let mut urls = Vec::new();
        for status in [None, Some(503), Some(200)] {
            urls.push(server(&lifecycle, status, &responses).await);
        }
        let upstream = Upstream::load(UpstreamOptions::new(Origin::Nothing, urls), &lifecycle).await.unwrap();
        let mut webhook = Webhook::new(upstream);
        for _ in 0..2 {
            let (written, result) = webhook.write(&[Bytes::from_static(b"{}")]).await;
            assert_eq!(written, 1, "{result:?}");
            webhook.connection = None;
        }
        assert_eq!(*responses.lock(), [503, 200, 200]);
    }

    #[test]
    fn a_batch_is_one_event_list() {
        let lines = [Bytes::from_static(br#"{"a":1}"#), Bytes::from_static(br#"{"b":2}"#)];
        let list: serde_json::Value = serde_json::from_slice(&event_list(&lines)).unwrap();
        assert_eq!((&list["kind"], list["items"].as_array().unwrap().len()), (&"EventList".into(), 2));
    }
}
