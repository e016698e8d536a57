//! Streams an interest's log as contiguous statements. The floor is checked again for each, and the response
//! never goes beyond the store's frontier.

use weir_core::message::LogRequest;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::read::LogResponse;
use weir_proto::{MirrorRange, wire};

use super::sender::{ResponseSender, SendError};
use crate::host::HostedMirror;

/// Streams statements until `to` or the frontier is reached, or a chunk cannot be served.
///
/// Always sends the first statement, but does not repeat a frontier that has not advanced.
pub(super) async fn stream(
    hosted: &HostedMirror,
    mut request: LogRequest,
    sender: &ResponseSender<wire::LogResponse>,
) -> Result<(), SendError> {
    let range = MirrorRange { mirror: hosted.id().clone(), slots: request.slots };
    let start = request.after;
    loop {
        // A proxy closes the stream after the first message, so each chunk fills only one.
        let chunk = tokio::select! {
            biased;
            () = sender.closed() => return Err(SendError::Closed),
            chunk = hosted.cell.read_log(&request, BATCH_BYTES) => chunk,
        };
        let statement = match chunk {
            Ok(statement) => statement,
            Err(reason) => {
                return sender.send((&LogResponse::Error(reason)).into()).await;
            }
        };
        let after = request.after;
        let to = statement.to();
        if to > after || after == start {
            let response = LogResponse::Statement { range: range.clone(), statement };
            sender.send((&response).into()).await?;
        }
        if to == after || to >= request.to {
            return Ok(());
        }
        request.after = to;
        tokio::task::yield_now().await;
    }
}
