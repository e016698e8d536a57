//! A frame-level HTTP/2 server, for behavior that a library does not offer: refusing one stream, sending a
//! GOAWAY with any last stream id, or dropping the connection. It decodes no headers, so scripts identify
//! requests by their bodies.

use std::{
    collections::HashMap,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};

use tokio::{
    io::{self, AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;
use weir_daemon::Lifecycle;

use super::Authority;
use crate::{Origin, Upstream, UpstreamOptions};

const DATA: u8 = 0;
const HEADERS: u8 = 1;
const RST_STREAM: u8 = 3;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
const GOAWAY: u8 = 7;
const WINDOW_UPDATE: u8 = 8;

const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;

const REFUSED_STREAM: u32 = 7;
const PREFACE_BYTES: usize = 24;

/// An action of the server. A status has three digits.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Respond { stream: u32, status: &'static str },
    GoAway { last: u32 },
    Refuse { stream: u32 },
    Break,
}

/// A request that has been read completely.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ReceivedRequest {
    /// Counted from 0.
    pub(crate) connection: usize,
    pub(crate) stream: u32,
    pub(crate) body: String,
}

pub(crate) struct FrameServer {
    address: SocketAddr,
    authority: Authority,
    received: Arc<Mutex<Vec<ReceivedRequest>>>,
    connections: Arc<AtomicUsize>,
}

impl FrameServer {
    /// Runs the script for each request. Like Go's server, it ignores streams above the last id in its
    /// GOAWAY.
    pub(crate) async fn start<S>(lifecycle: &Lifecycle, script: S) -> Self
    where
        S: Fn(&ReceivedRequest) -> Vec<Action> + Clone + Send + Sync + 'static,
    {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let authority = Authority::new(&["h2"]);
        let acceptor = TlsAcceptor::from(Arc::clone(&authority.config));
        let server = Self { address, authority, received: Arc::default(), connections: Arc::default() };
        let received = Arc::clone(&server.received);
        let connections = Arc::clone(&server.connections);
        let spawner = lifecycle.clone();
        lifecycle.spawn("frame server", async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                tcp.set_nodelay(true).unwrap();
                let acceptor = acceptor.clone();
                let script = script.clone();
                let received = Arc::clone(&received);
                let number = connections.fetch_add(1, Ordering::SeqCst);
                spawner.spawn("frame connection", async move {
                    let Ok(stream) = acceptor.accept(tcp).await else { return };
                    let connection =
                        ServedConnection { number, stream, bodies: HashMap::new(), last: u32::MAX };
                    // The client may close the connection at any time.
                    let _ = connection.serve(script, &received).await;
                });
            }
        });
        server
    }

    pub(crate) async fn upstream(&self, lifecycle: &Lifecycle) -> Upstream {
        use base64::Engine;
        let ca = base64::engine::general_purpose::STANDARD.encode(&self.authority.ca_pem);
        let cluster = serde_json::json!({
            "server": format!("https://{}", self.address), "certificate-authority-data": ca,
        });
        let file = super::TestFile::new(&super::kubeconfig(&cluster, &serde_json::json!({})));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await.unwrap()
    }

    pub(crate) fn received(&self) -> Vec<ReceivedRequest> {
        self.received.lock().unwrap().clone()
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.load(Ordering::SeqCst)
    }
}

struct ServedConnection<T> {
    number: usize,
    stream: T,
    bodies: HashMap<u32, Vec<u8>>,
    last: u32,
}

impl<T: io::AsyncRead + io::AsyncWrite + Unpin> ServedConnection<T> {
    async fn serve<S>(mut self, script: S, received: &Mutex<Vec<ReceivedRequest>>) -> io::Result<()>
    where
        S: Fn(&ReceivedRequest) -> Vec<Action>,
    {
        self.stream.read_exact(&mut [0; PREFACE_BYTES]).await?;
        // An 8 MiB stream window and the largest connection window, so that flow control never blocks the
        // client.
        let window = [&4_u16.to_be_bytes()[..], &(8_u32 << 20).to_be_bytes()].concat();
        self.write(SETTINGS, 0, 0, &window).await?;
        self.write(WINDOW_UPDATE, 0, 0, &0x7fff_0000_u32.to_be_bytes()).await?;
        loop {
            let Some(request) = self.read().await? else { continue };
            received.lock().unwrap().push(request.clone());
            for action in script(&request) {
                match action {
                    Action::Respond { stream, status } => {
                        // HPACK: the name `:status` from the static table, with a literal value.
                        let head = [&[0x08, 3], status.as_bytes()].concat();
                        self.write(HEADERS, END_HEADERS | END_STREAM, stream, &head).await?;
                    }
                    Action::GoAway { last } => {
                        self.last = last;
                        let frame = [last.to_be_bytes(), 0_u32.to_be_bytes()].concat();
                        self.write(GOAWAY, 0, 0, &frame).await?;
                    }
                    Action::Refuse { stream } => {
                        self.write(RST_STREAM, 0, stream, &REFUSED_STREAM.to_be_bytes()).await?;
                    }
                    Action::Break => return Ok(()),
                }
            }
        }
    }

    /// Reads one frame, and returns the request if the frame completes one.
    async fn read(&mut self) -> io::Result<Option<ReceivedRequest>> {
        let mut head = [0; 9];
        self.stream.read_exact(&mut head).await?;
        let [a, b, c, kind, flags, id @ ..] = head;
        let stream = u32::from_be_bytes(id);
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        self.stream.read_exact(&mut payload).await?;
        match kind {
            SETTINGS if flags & ACK == 0 => self.write(SETTINGS, ACK, 0, &[]).await?,
            PING if flags & ACK == 0 => self.write(PING, ACK, 0, &payload).await?,
            RST_STREAM => drop(self.bodies.remove(&stream)),
            DATA | HEADERS if stream <= self.last => {
                let body = self.bodies.entry(stream).or_default();
                if kind == DATA {
                    body.extend(payload);
                }
                if flags & END_STREAM != 0 {
                    let body = self.bodies.remove(&stream).unwrap_or_default();
                    let body = String::from_utf8(body).unwrap();
                    return Ok(Some(ReceivedRequest { connection: self.number, stream, body }));
                }
            }
            _ => {}
        }
        Ok(None)
    }

    async fn write(&mut self, kind: u8, flags: u8, stream: u32, payload: &[u8]) -> io::Result<()> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        let frame = [&length[1..], &[kind, flags], &stream.to_be_bytes(), payload].concat();
        self.stream.write_all(&frame).await?;
        self.stream.flush().await
    }
}
