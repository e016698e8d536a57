//! A client's TCP stream, and the runtime that its packets wake.
//!
//! That is the runtime that polls it, so that a heavy client does not wake the main one. While the stream
//! rests, its packets wake none.

use std::io::ErrorKind::{NotConnected, WouldBlock};
use std::io::{self, IoSlice, Read, Write};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use socket2::SockRef;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio::task::coop;
use weir_daemon::Stream;

use crate::flow_control::cpu::background;

/// A TCP stream to a client.
#[derive(Debug)]
pub(super) struct Tcp {
    state: State,
    is_in_background: bool,
}

#[derive(Debug)]
enum State {
    Registered(Stream),
    Resting(std::net::TcpStream),
    /// A change of state has failed.
    Closed,
}

impl From<Stream> for Tcp {
    fn from(stream: Stream) -> Self {
        Self { state: State::Registered(stream), is_in_background: false }
    }
}

impl Tcp {
    /// Lets no packet wake the task until [`Self::registered`], or until a write has to wait. Reads and writes still work
    /// whenever the task runs. One task must poll both directions.
    pub(super) fn rest(&mut self, context: &Context<'_>) -> io::Result<()> {
        if let State::Registered(Stream::Tcp(_)) = self.state {
            self.state = State::Resting(self.take(context)?);
        }
        Ok(())
    }

    /// Ends a rest, and moves the stream to this thread's runtime if necessary.
    pub(super) fn registered(&mut self, context: &Context<'_>) -> io::Result<Pin<&mut Stream>> {
        background::with_runtime(|background| {
            if self.is_in_background != background.is_some() || matches!(self.state, State::Resting(_)) {
                self.is_in_background = background.is_some();
                let _entered = background.map(Handle::enter);
                self.state = State::Registered(TcpStream::from_std(self.take(context)?)?.into());
            }
            io::Result::Ok(())
        })?;
        let State::Registered(stream) = &mut self.state else { return Err(NotConnected.into()) };
        Ok(Pin::new(stream))
    }

    /// Makes the kernel discard the unsent and unacknowledged bytes when the stream is dropped.
    pub(super) fn reset_on_drop(&self) -> io::Result<()> {
        match &self.state {
            State::Registered(Stream::Tcp(stream)) => SockRef::from(stream).set_linger(Some(Duration::ZERO)),
            State::Resting(stream) => SockRef::from(stream).set_linger(Some(Duration::ZERO)),
            State::Registered(Stream::Memory(_)) | State::Closed => Ok(()),
        }
    }

    fn take(&mut self, context: &Context<'_>) -> io::Result<std::net::TcpStream> {
        // The old state may have had a waker for the other direction.
        context.waker().wake_by_ref();
        match std::mem::replace(&mut self.state, State::Closed) {
            State::Registered(Stream::Tcp(stream)) => stream.into_std(),
            State::Resting(stream) => Ok(stream),
            // A stream in memory neither rests nor moves: in simulated time, no client uses any CPU time.
            State::Registered(Stream::Memory(_)) | State::Closed => Err(NotConnected.into()),
        }
    }
}

impl AsyncRead for Tcp {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let State::Resting(stream) = &mut self.state else {
            return self.registered(context)?.poll_read(context, buffer);
        };
        let budget = ready!(coop::poll_proceed(context));
        match stream.read(buffer.initialize_unfilled()) {
            Err(error) if error.kind() == WouldBlock => Poll::Pending,
            result => {
                budget.made_progress();
                Poll::Ready(result.map(|read| buffer.advance(read)))
            }
        }
    }
}

impl AsyncWrite for Tcp {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        if let State::Resting(stream) = &mut self.state {
            ready!(coop::poll_proceed(context)).made_progress();
            match stream.write_vectored(slices) {
                Err(error) if error.kind() == WouldBlock => {}
                result => return Poll::Ready(result),
            }
        }
        self.registered(context)?.poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.registered(context)?.poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;

    /// A client, and the server's end at rest.
    async fn resting() -> (TcpStream, Tcp) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let mut server = Tcp::from(Stream::Tcp(listener.accept().await.unwrap().0));
        poll_fn(|context| {
            server.rest(context).unwrap();
            Poll::Ready(())
        })
        .await;
        assert!(matches!(server.state, State::Resting(_)));
        (client, server)
    }

    #[tokio::test]
    async fn reads_during_a_rest_yield_to_other_tasks() {
        let (mut client, mut server) = resting().await;
        client.write_all(&[1; 1_000]).await.unwrap();
        let State::Resting(stream) = &server.state else { unreachable!() };
        // On macOS, a write to loopback returns before its bytes have arrived.
        while stream.peek(&mut [0]).is_err_and(|error| error.kind() == WouldBlock) {
            tokio::task::yield_now().await;
        }
        let reads = std::iter::from_fn(|| server.read_u8().now_or_never()).count();
        assert!((1..1_000).contains(&reads), "{reads} reads in one poll");
    }

    #[tokio::test]
    async fn a_write_that_has_to_wait_ends_the_rest() {
        let (mut client, mut server) = resting().await;
        let sent: Vec<u8> = (0..=250).collect::<Vec<u8>>().repeat(64 << 10);
        let mut read = vec![0; sent.len()];
        tokio::try_join!(server.write_all(&sent), client.read_exact(&mut read)).unwrap();
        assert!(read == sent && matches!(server.state, State::Registered(_)));
    }
}
