//! Connection control for the test client: its address, its connection count and HTTP/1.1 keep-alive.

use std::net::SocketAddr;

use bytes::Bytes;
use http::Request;
use http_body_util::Full;
use hyper::client::conn::http1;

use super::{BufferedResponse, Client, Protocol, Server, StreamingResponse};

/// An HTTP/1.1 connection that is reused for several requests.
pub(crate) struct KeepAliveConnection {
    client: Client,
    sender: http1::SendRequest<Full<Bytes>>,
}

impl Client {
    /// A copy that reaches the server at another address.
    pub(crate) fn via(&self, address: SocketAddr) -> Self {
        let server = Server { address, ..self.server.clone() };
        Self { server, ..self.with_new_connection() }
    }

    /// The server's address.
    pub(crate) fn address(&self) -> SocketAddr {
        self.server.address
    }

    /// The number of connections opened so far.
    pub(crate) fn connections(&self) -> usize {
        self.open.lock().unwrap().tasks.len()
    }

    /// Opens an HTTP/1.1 keep-alive connection.
    pub(crate) async fn keep_alive(&self) -> KeepAliveConnection {
        let client = self.with_protocol(Protocol::Http1);
        KeepAliveConnection { sender: client.http1().await, client }
    }
}

impl KeepAliveConnection {
    /// Sends a GET and reads the body. Returns `None` if the connection is closed.
    pub(crate) async fn get(&mut self, path: &str) -> Option<BufferedResponse> {
        let mut request = Request::get(path).body(Full::default()).unwrap();
        *request.headers_mut() = self.client.headers.clone();
        request.headers_mut().insert("host", self.client.server.address.to_string().parse().unwrap());
        self.sender.ready().await.ok()?;
        let (head, body) = self.sender.send_request(request).await.ok()?.into_parts();
        StreamingResponse { code: head.status.as_u16(), headers: head.headers, body }.try_buffer().await
    }
}
