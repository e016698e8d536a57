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
pub(super) const STALL_LIMIT: Duration = Duration::from_secs(10);

/// The write timeout for the final status.
const LAST_WORD_LIMIT: Duration = Duration::from_secs(1);

/// Sends messages to a peer. Buffers one message while the connection writes another.
#[derive(Debug)]
pub(super) struct Out<T> {
    sender: mpsc::Sender<Result<T, Status>>,
    lifecycle: Lifecycle,
}

/// The response stream. It ends when the sender is dropped, so a complete response marks its end in a
/// message.
#[derive(Debug)]
pub struct Answers<T>(mpsc::Receiver<Result<T, Status>>);

/// The reason why a message could not be sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Lost {
    /// The peer has closed the stream.
    #[error("the peer is gone")]
    Gone,
    /// The process is shutting down.
    #[error("the process stops")]
    Stopping,
    /// The write timed out.
    #[error("the peer has taken no message for {} s", STALL_LIMIT.as_secs())]
    Stalled,
}

/// Creates a sender and its response stream.
pub(super) fn channel<T>(lifecycle: &Lifecycle) -> (Out<T>, Answers<T>) {
    let (sender, receiver) = mpsc::channel(1);
    (Out { sender, lifecycle: lifecycle.clone() }, Answers(receiver))
}

// === impl Out ===

impl<T> Out<T> {
    /// Sends a message once the buffer has room. Cancel safe.
    pub(super) async fn send(&self, message: T) -> Result<(), Lost> {
        tokio::select! {
            biased;
            () = self.stopping() => Err(Lost::Stopping),
            sent = tokio::time::timeout(STALL_LIMIT, self.sender.send(Ok(message))) => match sent {
                Ok(Ok(())) => Ok(()),
                Ok(Err(_)) => Err(Lost::Gone),
                Err(_) => Err(Lost::Stalled),
            }
        }
    }

    /// Sends a response of one message. Nothing may have been sent on the channel before.
    pub(super) fn answer(self, message: T) {
        // This fails only if the peer is gone.
        let _ = self.sender.try_send(Ok(message));
    }

    /// Ends the stream with an error status.
    pub(super) async fn end(self, status: Status) {
        // A peer that does not read the status in time sees the stream end without it.
        let _ = self.sender.send_timeout(Err(status), LAST_WORD_LIMIT).await;
    }

    /// Waits until the peer closes the stream.
    pub(super) async fn gone(&self) {
        self.sender.closed().await;
    }

    /// Whether the peer has closed the stream, for a task that works for long between messages.
    pub(super) fn is_lost(&self) -> bool {
        self.sender.is_closed()
    }

    /// Waits until shutdown starts.
    pub(super) async fn stopping(&self) {
        self.lifecycle.token().cancelled().await;
    }
}

// === impl Answers ===

impl<T> Stream for Answers<T> {
    type Item = Result<T, Status>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.0.poll_recv(context)
    }
}

// === impl Lost ===

impl From<Lost> for Status {
    fn from(lost: Lost) -> Self {
        let message = lost.to_string();
        match lost {
            Lost::Gone => Self::cancelled(message),
            Lost::Stopping => Self::unavailable(message),
            Lost::Stalled => Self::deadline_exceeded(message),
        }
    }
}
