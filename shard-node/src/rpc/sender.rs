//! The sending half of a streamed response, with a write timeout.
//!
//! A pull-based stream would need no task, but it is not polled while the peer's flow-control window is full.
//! A peer that stopped reading could then pin the response's memory indefinitely.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use futures_util::Stream;
use tokio::sync::mpsc;
use tonic::Status;
use weir_daemon::Lifecycle;

/// The write timeout for one message. Proxies always read, so reaching it means a hung process or a dead
/// connection. Messages queued until then pin nothing that the stores' longer windows do not keep anyway.
pub(super) const WRITE_TIMEOUT: Duration = Duration::from_secs(10);

/// The write timeout for the final status.
const STATUS_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

/// Sends messages to a peer. Buffers one message while the connection writes another.
#[derive(Debug)]
pub(super) struct ResponseSender<T> {
    sender: mpsc::Sender<Result<T, Status>>,
    lifecycle: Lifecycle,
}

/// The response stream. It ends when the sender is dropped, so a complete response marks its end in a
/// message.
#[derive(Debug)]
pub struct ResponseStream<T>(mpsc::Receiver<Result<T, Status>>);

/// The reason why a message could not be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum SendError {
    /// The peer has closed the stream.
    #[error("the peer closed the stream")]
    Closed,
    /// The process is shutting down.
    #[error("the shard node is shutting down")]
    ShuttingDown,
    /// The write timed out.
    #[error("the peer has not read a message for {} s", WRITE_TIMEOUT.as_secs())]
    Timeout,
}

/// Creates a sender and its response stream.
pub(super) fn channel<T>(lifecycle: &Lifecycle) -> (ResponseSender<T>, ResponseStream<T>) {
    let (sender, receiver) = mpsc::channel(1);
    (ResponseSender { sender, lifecycle: lifecycle.clone() }, ResponseStream(receiver))
}

impl<T> ResponseSender<T> {
    /// Sends a message once the buffer has room. Cancel safe.
    pub(super) async fn send(&self, message: T) -> Result<(), SendError> {
        tokio::select! {
            biased;
            () = self.stopping() => Err(SendError::ShuttingDown),
            sent = tokio::time::timeout(WRITE_TIMEOUT, self.sender.send(Ok(message))) => match sent {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) => Err(SendError::Closed),
                Err(_) => Err(SendError::Timeout),
            }
        }
    }

    /// Sends a response of one message. Nothing may have been sent on the channel before.
    pub(super) fn send_only(self, message: T) {
        // This fails only if the peer has closed the stream.
        let _ = self.sender.try_send(Ok(message));
    }

    /// Ends the stream with an error status.
    pub(super) async fn end(self, status: Status) {
        // A peer that does not read the status in time sees the stream end without it.
        let _ = self.sender.send_timeout(Err(status), STATUS_WRITE_TIMEOUT).await;
    }

    /// Waits until the peer closes the stream.
    pub(super) async fn closed(&self) {
        self.sender.closed().await;
    }

    /// Waits until shutdown starts.
    pub(super) async fn stopping(&self) {
        self.lifecycle.token().cancelled().await;
    }
}

impl<T> Stream for ResponseStream<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}

impl From<SendError> for Status {
    fn from(error: SendError) -> Self {
        let message = error.to_string();
        match error {
            SendError::Closed => Self::cancelled(message),
            SendError::ShuttingDown => Self::unavailable(message),
            SendError::Timeout => Self::deadline_exceeded(message),
        }
    }
}
