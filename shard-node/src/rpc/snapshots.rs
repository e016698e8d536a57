//! The `Snapshots` service: one list after another on a stream, with the objects sent by reference.
//!
//! The connection pulls each message when the stream's window has room. A stalled reader therefore needs no
//! task, permit or timeout here, and holds only references to one chunk and to the messages in the send buffer.

use std::sync::Arc;

use futures_util::{StreamExt, stream};
use http::Request;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use tonic::Status;
use weir_peer::{EncodedMessages, SnapshotService};
use weir_proto::framing::MessageBuffer;
use weir_proto::limits::{MAX_MESSAGE_BYTES, SNAPSHOT_BATCH_BYTES};
use weir_proto::read::{List, ListResponse};
use weir_proto::{BufList, wire};

use super::access::{self, Method};
use super::list::{ListReader, read_entries};
use super::sender::SendError;
use super::{ShardService, ShardServiceState};

/// One call of `Snapshots.Read`.
struct Call {
    service: Arc<ShardServiceState>,
    requests: Incoming,
    buffer: MessageBuffer,
    /// The list that is being sent.
    reader: Option<ListReader>,
}

impl SnapshotService for ShardService {
    fn read(&self, request: Request<Incoming>) -> Result<EncodedMessages, Status> {
        access::authorize(request.extensions(), Method::Read)?;
        let call = Call {
            service: self.0.clone(),
            requests: request.into_body(),
            buffer: MessageBuffer::new(MAX_MESSAGE_BYTES),
            reader: None,
        };
        Ok(stream::try_unfold(call, Call::step).boxed())
    }
}

impl Call {
    /// Encodes the next message. `None` once the caller has ended its requests.
    async fn step(mut self) -> Result<Option<(BufList, Self)>, Status> {
        let service = self.service.clone();
        let response = tokio::select! {
            biased;
            () = service.lifecycle.token().cancelled() => return Err(SendError::ShuttingDown.into()),
            response = self.response() => response?,
        };
        Ok(response.map(|response| (response, self)))
    }

    async fn response(&mut self) -> Result<Option<BufList>, Status> {
        loop {
            if let Some(reader) = &mut self.reader
                && let Some(response) = reader.message().await
            {
                return Ok(Some(response.encode_shared()));
            }
            self.reader = None;
            let Some(list) = self.request().await? else { return Ok(None) };
            self.service.metrics.lists.inc();
            let hosted = match self.service.find(&list.range.mirror, &list.range.slots) {
                Ok(hosted) => hosted,
                Err(reason) => return Ok(Some(ListResponse::Error(reason).encode_shared())),
            };
            let max_entries = list.max_entries;
            let request = list.resolve(hosted.spec.schema.table())?;
            if max_entries > 0 {
                return Ok(Some(read_entries(&hosted.cell, request, max_entries).await));
            }
            self.reader = Some(ListReader::new(&hosted.cell, request, SNAPSHOT_BATCH_BYTES));
        }
    }

    async fn request(&mut self) -> Result<Option<List>, Status> {
        loop {
            if let Some(request) = self.buffer.pop::<wire::List>()? {
                return Ok(Some(request.try_into()?));
            }
            let Some(frame) = self.requests.frame().await else {
                let truncated = || Status::invalid_argument("the last request is incomplete");
                return if self.buffer.is_empty() { Ok(None) } else { Err(truncated()) };
            };
            let frame = frame.map_err(|_| SendError::Closed)?;
            self.buffer.push(frame.into_data().unwrap_or_default());
        }
    }
}
