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

/// A shutdown that waits for the peer to close.
#[derive(Debug)]
pub(super) struct LingeringClose {
    /// How long to keep reading after shutting down the write side.
    timeout: Duration,
    /// The linger timer, set once the write side is shut down.
    timer: Option<Pin<Box<Sleep>>>,
}

impl LingeringClose {
    pub(super) fn new(timeout: Duration) -> Self {
        Self { timeout, timer: None }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.timer.is_some()
    }

    pub(super) fn poll(
        &mut self,
        stream: &mut (impl AsyncRead + AsyncWrite + Unpin + ?Sized),
        context: &mut Context<'_>,
    ) -> Poll<io::Result<()>> {
        let Self { timeout, timer } = self;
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

    async fn close(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
        let mut close = LingeringClose::new(HTTP1_LINGER);
        std::future::poll_fn(|context| close.poll(&mut stream, context)).await.unwrap();
    }

    #[tokio::test]
    async fn a_client_that_keeps_writing_receives_the_last_bytes() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (client, accepted) =
            tokio::join!(TcpStream::connect(listener.local_addr().unwrap()), listener.accept());
        let (mut client, mut server) = (client.unwrap(), accepted.unwrap().0);
        client.write_all(b"never read").await.unwrap();
        let response = vec![b'x'; 100_000];
        let serving = async {
            server.write_all(&response).await.unwrap();
            close(server).await;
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
        for pause in [HTTP1_LINGER / 10, HTTP1_LINGER * 10] {
            let (mut client, server) = duplex(64);
            let started = Instant::now();
            let writing = async {
                while client.write_all(b"more").await.is_ok() {
                    sleep(pause).await;
                }
            };
            tokio::select! {
                biased;
                () = close(server) => {}
                () = writing => {}
            }
            assert!((HTTP1_LINGER..2 * HTTP1_LINGER).contains(&started.elapsed()), "{:?}", started.elapsed());
        }
    }
}
