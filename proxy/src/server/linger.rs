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

/// How long to linger for an HTTP/1.1 client. It sends nothing while it reads a response, and its pool may not
/// notice the shutdown for a long time.
pub(super) const HTTP1_LINGER: Duration = Duration::from_secs(2);

/// A byte stream whose shutdown waits for the peer to close.
#[derive(Debug)]
pub(super) struct LingeringClose<S> {
    stream: S,
    /// How long to keep reading after shutting down the write side.
    timeout: Duration,
    /// The linger timer, set once the write side is shut down.
    timer: Option<Pin<Box<Sleep>>>,
}

impl<S> LingeringClose<S> {
    pub(super) fn new(stream: S, timeout: Duration) -> Self {
        Self { stream, timeout, timer: None }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for LingeringClose<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for LingeringClose<S> {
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
        let Self { stream, timeout, timer } = self.get_mut();
        if timer.is_none() {
            ready!(Pin::new(&mut *stream).poll_shutdown(context))?;
        }
        let timer = timer.get_or_insert_with(|| Box::pin(sleep(*timeout)));
        let mut discarded = [0; 1_024];
        while timer.as_mut().poll(context).is_pending() {
            let mut buffer = ReadBuf::new(&mut discarded);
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
        let (mut client, mut server) =
            (client.unwrap(), LingeringClose::new(accepted.unwrap().0, HTTP1_LINGER));
        client.write_all(b"never read").await.unwrap();
        let response = vec![b'x'; 100_000];
        let serving = async {
            server.write_all(&response).await.unwrap();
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
        assert_eq!(read.len(), response.len());
    }

    #[tokio::test(start_paused = true)]
    async fn lingering_times_out_if_the_client_never_closes() {
        let (mut client, server) = duplex(64);
        let mut server = LingeringClose::new(server, HTTP1_LINGER);
        let started = Instant::now();
        let writing = async {
            while client.write_all(b"more").await.is_ok() {
                sleep(HTTP1_LINGER / 10).await;
            }
        };
        tokio::select! {
            biased;
            ended = server.shutdown() => ended.unwrap(),
            () = writing => {}
        }
        assert!(
            started.elapsed() >= HTTP1_LINGER && started.elapsed() < 2 * HTTP1_LINGER,
            "{:?}",
            started.elapsed()
        );
        let (_silent, server) = duplex(64);
        let mut server = LingeringClose::new(server, HTTP1_LINGER);
        let started = Instant::now();
        server.shutdown().await.unwrap();
        assert!(
            started.elapsed() >= HTTP1_LINGER && started.elapsed() < 2 * HTTP1_LINGER,
            "{:?}",
            started.elapsed()
        );
    }
}
