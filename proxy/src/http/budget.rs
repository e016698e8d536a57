//! How much a task does in one poll. tokio counts operations and ends a poll behind 128 of them, whatever they are; here those that
//! keep a core busy count by their bytes. Else a client that reads as fast as it is written to has a core for many
//! milliseconds at a time, and whoever waits for that core waits as long.
//!
//! To yield between two pieces is the plainer way, and no use: hyper asks a body again within the same poll.

use std::task::{Context, Poll, Waker};

use tokio::io::AsyncWrite;
use tokio::task::coop;
use tokio_util::io::InspectWriter;

/// So many bytes that are encrypted and written are one operation: 256 KiB end a poll.
const WRITTEN: usize = 2 << 10;
/// The same of what is compressed, which takes longer: 64 KiB.
const COMPRESSED: usize = 512;
/// Operations that a request counts for, which may be answered without any: 16 end a poll.
const REQUEST: usize = 8;

/// A byte stream on which what is written counts by its bytes. When there has been too much, tokio lets its socket take no more until
/// the next poll.
pub(super) fn count_writes<S: AsyncWrite>(stream: S) -> InspectWriter<S, impl FnMut(&[u8]) + use<S>> {
    let mut bytes = 0;
    InspectWriter::new(stream, move |written: &[u8]| {
        bytes += written.len();
        for _ in 0..bytes / WRITTEN {
            // Who has nothing left is told so by the socket, and called from there.
            if let Poll::Ready(counted) = coop::poll_proceed(&mut Context::from_waker(Waker::noop())) {
                counted.made_progress();
            }
        }
        bytes %= WRITTEN;
    })
}

/// Counts bytes that were compressed. Waits for the next poll when there has been too much.
pub(super) async fn spend_on_compressing(bytes: usize) {
    spend(bytes / COMPRESSED).await;
}

/// The same for a request that is about to be read.
pub(super) async fn spend_on_request() {
    spend(REQUEST).await;
}

async fn spend(operations: usize) {
    for _ in 0..operations {
        coop::consume_budget().await;
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    /// What somebody can write to a reader who is always ready, before others have the core.
    async fn at_once(mut stream: impl AsyncWrite + Unpin) -> usize {
        let mut bytes = 0;
        while let Some(written) = stream.write(&[0; 4 << 10]).now_or_never() {
            bytes += written.unwrap();
        }
        bytes
    }

    #[tokio::test]
    async fn large_writes_end_a_poll_before_small_ones_do() {
        let (stream, _peer) = duplex(1 << 30);
        let bytes = at_once(count_writes(stream)).await;
        assert!((100 << 10..=256 << 10).contains(&bytes), "{bytes}");
        let (stream, _peer) = duplex(1 << 30);
        tokio::task::yield_now().await;
        assert_eq!(at_once(stream).await, 128 * (4 << 10), "without it");
    }

    #[tokio::test]
    async fn a_write_that_was_put_off_goes_on() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, mut server) = (client.unwrap(), count_writes(accepted.unwrap().0));
        let answer = vec![7; 10 << 20];
        let mut read = Vec::new();
        let writing = async {
            server.write_all(&answer).await.unwrap();
            server.shutdown().await.unwrap();
        };
        let ((), count) = tokio::join!(writing, client.read_to_end(&mut read));
        assert_eq!((count.unwrap(), read == answer), (answer.len(), true));
    }

    #[tokio::test]
    async fn what_is_compressed_ends_a_poll() {
        let mut turns = 0;
        while spend_on_compressing(32 << 10).now_or_never().is_some() {
            turns += 1;
        }
        assert_eq!(turns, 2);
    }
}
