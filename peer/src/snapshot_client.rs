//! The client of `Snapshots.Read`: pools of streams, each on a connection of its own.
//!
//! A stream serves one list at a time and is then reused, so a small list costs one DATA frame each way. A long
//! list is paced by its stream's flow-control window. The reading task uses h2 directly, which saves the three
//! task switches of a tonic channel.
//!
//! A stream carries one window of data in a round trip, and a stalled list keeps that much data in the
//! proxy's memory. So only the first few streams to a node have wide windows. The other streams share a
//! second connection, which opens when it is first needed. A connection's window exceeds the sum of its
//! streams' windows, so a stalled list blocks no other list.
//!
//! The simpler designs cost more:
//!
//! * With an ordinary gRPC call for each piece of a list, every object is copied three times, and even a
//!   small list costs a new call at every shard.
//! * A whole list cannot be one call of `Shard.List`. That call has a timeout, and counts against the node's
//!   limit of concurrent reads, so slow clients would stop all other lists.
//! * One stream with request ids would need its own flow control, cancellation and fairness, which HTTP/2
//!   has.
//! * A protocol without HTTP/2 would need a connection for each list, and a second transport to secure.

use std::sync::Arc;

use bytes::Bytes;
use h2::client::SendRequest;
use h2::{RecvStream, SendStream};
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderValue, Request};
use parking_lot::Mutex;
use tokio::sync::{OnceCell, OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::metadata::GRPC_CONTENT_TYPE;
use weir_core::object::ObjectSchema;
use weir_proto::framing::{self, MessageBuffer};
use weir_proto::limits::{
    MAX_RESPONSE_BYTES, MAX_SNAPSHOT_STREAMS, SNAPSHOT_WINDOW_BYTES, STREAM_WINDOW_BYTES,
};
use weir_proto::read::{List, ListResponse};
use weir_proto::{ProtocolError, wire};

use crate::dialer::{DialError, Dialer, ORIGIN};
use crate::snapshot_service::PATH;

/// The streams that have a window of `STREAM_WINDOW_BYTES`, because a stream carries only one window in a round
/// trip. If all are stalled, they hold 4 × 2 MiB = 8 MiB.
const WIDE_STREAMS: usize = 4;

/// Reads lists from one node. It dials on first use and never reconnects. Clones share the connections.
#[derive(Clone, Debug)]
pub struct SnapshotClient {
    /// In order of preference. HTTP/2 gives all streams of a connection the same window.
    pools: [Arc<Pool>; 2],
    closed: CancellationToken,
}

#[derive(Debug)]
struct Pool {
    dialer: Dialer,
    address: String,
    window_bytes: u32,
    connection: OnceCell<SendRequest<Bytes>>,
    closed: CancellationToken,
    /// One permit for each stream, idle or not.
    permits: Arc<Semaphore>,
    idle: Mutex<Vec<Stream>>,
    /// The schema with which objects are checked.
    schema: ObjectSchema,
}

/// An open call. Dropping it resets the HTTP/2 stream.
#[derive(Debug)]
struct Stream {
    requests: SendStream<Bytes>,
    responses: RecvStream,
    buffer: MessageBuffer,
    /// The bytes received since the window was last reopened.
    unreleased: usize,
    _permit: OwnedSemaphorePermit,
}

/// The response to one list. Dropping it before its end cancels the list.
#[derive(Debug)]
pub struct ListStream {
    pool: Arc<Pool>,
    /// `None` once the response is complete.
    stream: Option<Stream>,
    /// The number of objects that the request still allows.
    remaining: usize,
}

/// An error reading a list. The objects received before it are valid.
#[derive(Debug, thiserror::Error)]
pub enum SnapshotError {
    /// The node cannot be reached.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The connection or the stream failed.
    #[error("the stream to the node failed")]
    Transport(#[from] h2::Error),
    /// The node sent an invalid message.
    #[error("invalid message from the node")]
    Protocol(#[from] ProtocolError),
    /// The node ended the call before the list was complete.
    #[error("the node ended the stream: {0}")]
    Ended(Code),
}

impl SnapshotClient {
    /// Creates a client for the node at `HOST:PORT`.
    pub fn new(dialer: Dialer, address: &str) -> Self {
        let closed = CancellationToken::new();
        let pool = |dialer, streams, window_bytes| {
            Arc::new(Pool {
                dialer,
                address: address.to_owned(),
                window_bytes,
                connection: OnceCell::new(),
                closed: closed.clone(),
                permits: Arc::new(Semaphore::new(streams)),
                idle: Mutex::default(),
                schema: ObjectSchema::identity(),
            })
        };
        let wide = pool(dialer.clone(), WIDE_STREAMS, STREAM_WINDOW_BYTES);
        let narrow = pool(dialer, MAX_SNAPSHOT_STREAMS - WIDE_STREAMS, SNAPSHOT_WINDOW_BYTES);
        Self { pools: [wide, narrow], closed }
    }

    /// Closes the connections, even if lists are still being read.
    pub fn close(&self) {
        self.closed.cancel();
    }

    /// Whether a connection was closed or lost. Only a new client can read from the node then.
    pub fn is_closed(&self) -> bool {
        self.closed.is_cancelled()
    }

    /// Requests a list. `None` if all streams are in use; the caller then uses `Shard.List`.
    pub async fn list(&self, list: &List) -> Result<Option<ListStream>, SnapshotError> {
        let request = framing::encode(&wire::List::from(list));
        for pool in &self.pools {
            let stream = pool.send(&request).await?;
            if stream.is_some() {
                return Ok(Some(ListStream { pool: pool.clone(), stream, remaining: list.max_objects }));
            }
        }
        Ok(None)
    }
}

impl Pool {
    /// Sends a request on an idle stream or a new one. `None` if there is neither.
    async fn send(&self, request: &Bytes) -> Result<Option<Stream>, SnapshotError> {
        let idle = self.idle.lock().pop();
        let Some(mut stream) = idle else { return Box::pin(self.open(request.clone())).await };
        stream.requests.send_data(request.clone(), false)?;
        Ok(Some(stream))
    }

    /// Opens a stream and sends its first request.
    async fn open(&self, request: Bytes) -> Result<Option<Stream>, SnapshotError> {
        let Ok(permit) = self.permits.clone().try_acquire_owned() else { return Ok(None) };
        let dial =
            || self.dialer.connect_for_snapshots(&self.address, self.window_bytes, self.closed.clone());
        let connection = self.connection.get_or_try_init(dial).await?.clone();
        let sent = connection.ready().await.and_then(|mut connection| connection.send_request(head(), false));
        // A connection that cannot open streams never will again.
        let (response, mut requests) = sent.inspect_err(|_| self.closed.cancel())?;
        // This fails if the node has already ended the call, and the response tells why.
        let _ = requests.send_data(request, false);
        let response = response.await?;
        match response.headers().get("grpc-status").map(|code| Code::from_bytes(code.as_bytes())) {
            None => Ok(Some(Stream {
                requests,
                responses: response.into_body(),
                buffer: MessageBuffer::new(MAX_RESPONSE_BYTES),
                unreleased: 0,
                _permit: permit,
            })),
            Some(code) => Err(SnapshotError::Ended(code)),
        }
    }
}

fn head() -> Request<()> {
    let head = Request::post(format!("{ORIGIN}{PATH}")).header(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    head.header(TE, HeaderValue::from_static("trailers")).body(()).expect("all parts are constant")
}

impl ListStream {
    /// The next message, or `None` after the last one of a complete response. Objects have the
    /// [identity](ObjectSchema::identity) schema and share the receive buffer, so they must not be kept for
    /// long. Cancel safe.
    pub async fn message(&mut self) -> Result<Option<ListResponse>, SnapshotError> {
        let Some(stream) = &mut self.stream else { return Ok(None) };
        let response = stream.message(&self.pool).await?;
        let is_last = match &response {
            ListResponse::Entries(_) | ListResponse::Error(_) => true,
            ListResponse::Chunk(chunk) => {
                let remaining = self.remaining.checked_sub(chunk.objects.len());
                self.remaining = remaining.ok_or(ProtocolError::Invalid("chunk.objects"))?;
                chunk.next.is_none() || self.remaining == 0
            }
        };
        if let Some(stream) = self.stream.take_if(|_| is_last).filter(|stream| stream.buffer.is_empty()) {
            self.pool.idle.lock().push(stream);
        }
        Ok(Some(response))
    }
}

impl Stream {
    async fn message(&mut self, pool: &Pool) -> Result<ListResponse, SnapshotError> {
        loop {
            if let Some(message) = self.buffer.pop()? {
                return Ok(ListResponse::read_shared(message, &pool.schema)?);
            }
            let Some(data) = self.responses.data().await.transpose()? else {
                let trailers = self.responses.trailers().await?.unwrap_or_default();
                let code = trailers.get("grpc-status").map(|code| Code::from_bytes(code.as_bytes()));
                return Err(SnapshotError::Ended(code.unwrap_or(Code::Unknown)));
            };
            self.unreleased += data.len();
            self.buffer.push(data);
            // The window is reopened by halves, because each update wakes the node.
            if self.unreleased >= pool.window_bytes as usize / 2 {
                self.responses.flow_control().release_capacity(std::mem::take(&mut self.unreleased))?;
            }
        }
    }
}
