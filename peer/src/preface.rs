//! Detects when a peer has sent the HTTP/2 connection preface.
//!
//! hyper waits for the preface without a timeout and does not expose that state. A silent client could
//! otherwise hold a file descriptor forever and block shutdown.

use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio_util::io::InspectReader;

/// The length of the client connection preface.
const PREFACE_BYTES: usize = 24;

/// Wraps `io`. The receiver resolves once enough bytes for a preface have been read; hyper validates them.
pub(crate) fn detect<I: AsyncRead + AsyncWrite>(
    io: I,
) -> (impl AsyncRead + AsyncWrite, oneshot::Receiver<()>) {
    let (notify, received) = oneshot::channel();
    let mut notify = Some(notify);
    let mut remaining = PREFACE_BYTES;
    let count = move |bytes: &[u8]| {
        remaining = remaining.saturating_sub(bytes.len());
        if let Some(notify) = notify.take_if(|_| remaining == 0) {
            // The receiver is gone if the connection is already closing.
            let _ = notify.send(());
        }
    };
    (InspectReader::new(io, count), received)
}
