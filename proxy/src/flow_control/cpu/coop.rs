//! Charges CPU-bound work to tokio's cooperative scheduling budget.
//!
//! tokio ends a poll after 128 operations of any size. Here writes and compression count by bytes instead;
//! otherwise a fast reader would occupy a core for many milliseconds and delay other tasks. Yielding between
//! chunks does not help, because hyper polls the body again within the same task poll.

use std::task::{Context, Poll, Waker};

use tokio::io::AsyncWrite;
use tokio::task::coop;
use tokio_util::io::InspectWriter;

/// Bytes per budget unit, whether written or compressed, which take a similar time: 256 KiB exhaust the budget.
const BYTES_PER_UNIT: usize = 2 << 10;
/// Budget units per request, which might otherwise use none: 16 requests exhaust the budget.
const UNITS_PER_REQUEST: usize = 8;

/// Wraps a stream to charge writes by size. Once the budget is exhausted, tokio's socket returns `Pending`
/// until the next poll.
pub(crate) fn count_writes<S: AsyncWrite>(stream: S) -> InspectWriter<S, impl FnMut(&[u8]) + use<S>> {
    let mut bytes = 0;
    InspectWriter::new(stream, move |written: &[u8]| {
        bytes += written.len();
        for _ in 0..bytes / BYTES_PER_UNIT {
            // A no-op waker suffices: the socket reports an exhausted budget and wakes the task.
            if let Poll::Ready(counted) = coop::poll_proceed(&mut Context::from_waker(Waker::noop())) {
                counted.made_progress();
            }
        }
        bytes %= BYTES_PER_UNIT;
    })
}

/// Charges for compressing `bytes`, and yields if the budget is exhausted.
pub(crate) async fn spend_on_compressing(bytes: usize) {
    spend(bytes / BYTES_PER_UNIT).await;
}

/// Charges for one request, and yields if the budget is exhausted.
pub(crate) async fn spend_on_request() {
    spend(UNITS_PER_REQUEST).await;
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

    /// The bytes that one poll can write to an always-ready reader.
    async fn written_in_one_poll(mut stream: impl AsyncWrite + Unpin) -> usize {
        let mut bytes = 0;
        while let Some(written) = stream.write(&[0; 4 << 10]).now_or_never() {
            bytes += written.unwrap();
        }
        bytes
    }

    #[tokio::test]
    async fn large_writes_end_a_poll_before_small_ones_do() {
        let (stream, _peer) = duplex(1 << 30);
        let bytes = written_in_one_poll(count_writes(stream)).await;
        assert!((100 << 10..=256 << 10).contains(&bytes), "{bytes}");
        let (stream, _peer) = duplex(1 << 30);
        tokio::task::yield_now().await;
        assert_eq!(written_in_one_poll(stream).await, 128 * (4 << 10), "without byte accounting");
    }

    #[tokio::test]
    async fn a_deferred_write_resumes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, mut server) = (client.unwrap(), count_writes(accepted.unwrap().0));
        let response = vec![7; 10 << 20];
        let mut read = Vec::new();
        let writing = async {
            server.write_all(&response).await.unwrap();
            server.shutdown().await.unwrap();
        };
        let ((), count) = tokio::join!(writing, client.read_to_end(&mut read));
        assert_eq!((count.unwrap(), read == response), (response.len(), true));
    }

    #[tokio::test]
    async fn compression_exhausts_the_budget() {
        let mut polls = 0;
        while spend_on_compressing(128 << 10).now_or_never().is_some() {
            polls += 1;
        }
        assert_eq!(polls, 2);
    }
}
