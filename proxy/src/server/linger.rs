//! Lingering close, which ensures that the client receives the last bytes sent.
//!
//! A closed socket responds to unread or later input with a TCP reset, and the client then discards unread
//! data, such as the last responses before a GOAWAY. So shut down the write side first, and read until the
//! client closes too.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::{Sleep, sleep};

/// How long to keep reading after shutting down the write side.
const LINGER: Duration = Duration::from_secs(2);

/// A byte stream whose shutdown waits for the peer to close.
#[derive(Debug)]
pub(crate) struct Lingering<S> {
    stream: S,
    /// The linger timer, set once the write side is shut down.
    limit: Option<Pin<Box<Sleep>>>,
}

// === impl Lingering ===

impl<S> Lingering<S> {
    pub(crate) fn new(stream: S) -> Self {
        Self { stream, limit: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Lingering<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Lingering<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let Self { stream, limit } = self.get_mut();
        if limit.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
        }
        let limit = limit.get_or_insert_with(|| Box::pin(sleep(LINGER)));
        let mut unheard = [0; 1_024];
        while limit.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut unheard);
            let read = ready!(Pin::new(&mut *stream).poll_read(context, &mut buffer));
            // A read error after shutdown is not a connection failure.
            if read.is_err() || buffer.filled().is_empty() {
                break;
            }
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};
    use tokio::net::{TcpListener, TcpStream};
    use tokio::time::Instant;

    use super::*;

    #[tokio::test]
    async fn a_client_that_keeps_writing_receives_the_last_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, mut server) = (client.unwrap(), Lingering::new(accepted.unwrap().0));
        client.write_all(b"never read").await.unwrap();
        let answer = vec![b'x'; 100_000];
        let serving = async {
            server.write_all(&answer).await.unwrap();
            server.shutdown().await.unwrap();
            drop(server);
        };
        let reading = async {
            client.write_all(b"window").await.unwrap();
            let mut read = Vec::new();
            client.read_to_end(&mut read).await.unwrap();
            drop(client);
            read
        };
        let ((), read) = tokio::join!(serving, reading);
        assert_eq!(read.len(), answer.len());
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_times_out_if_the_client_never_closes() {
        let (mut client, server) = duplex(64);
        let mut server = Lingering::new(server);
        let began = Instant::now();
        let talking = async {
            while client.write_all(b"more").await.is_ok() {
                sleep(LINGER / 10).await;
            }
        };
        tokio::select! {
            biased;
            ended = server.shutdown() => ended.unwrap(),
            () = talking => {}
        }
        assert!(began.elapsed() >= LINGER && began.elapsed() < 2 * LINGER, "{:?}", began.elapsed());
        let (_silent, server) = duplex(64);
        let mut server = Lingering::new(server);
        let began = Instant::now();
        server.shutdown().await.unwrap();
        assert!(began.elapsed() >= LINGER && began.elapsed() < 2 * LINGER, "{:?}", began.elapsed());
    }
}
