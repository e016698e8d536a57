//! The byte streams of the data path: TCP, or memory in tests.
//!
//! A test in simulated time cannot use sockets. tokio's paused clock jumps to the next timer whenever no task is
//! ready, and it cannot know that bytes are on their way through the kernel. So while a thread has a
//! [`MemoryNetwork`](memory::MemoryNetwork), its listeners and dialers use that instead. weir itself never creates one.

pub(crate) mod memory;
mod pipe;

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpStream, ToSocketAddrs, lookup_host};

use self::pipe::MemoryStream;

/// One end of a connection.
#[derive(Debug)]
pub enum Stream {
    /// A socket.
    Tcp(TcpStream),
    /// A connection of a [`MemoryNetwork`](memory::MemoryNetwork).
    Memory(Box<MemoryStream>),
}

impl Stream {
    /// Connects to an address, and calls `set_options` if the stream is a socket.
    pub async fn connect(
        address: impl ToSocketAddrs,
        set_options: impl FnOnce(&TcpStream) -> io::Result<()>,
    ) -> io::Result<Self> {
        if is_simulated() {
            let address = lookup_host(address).await?.next().ok_or(io::ErrorKind::NotFound)?;
            return Ok(Self::Memory(Box::new(memory::connect(address).await?)));
        }
        let socket = TcpStream::connect(address).await?;
        set_options(&socket)?;
        Ok(Self::Tcp(socket))
    }
}

/// Whether this thread runs a test in simulated time.
pub fn is_simulated() -> bool {
    memory::current().is_some()
}

impl From<TcpStream> for Stream {
    fn from(socket: TcpStream) -> Self {
        Self::Tcp(socket)
    }
}

impl AsyncRead for Stream {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_read(context, buffer),
            Self::Memory(stream) => stream.poll_read(context, buffer).map(Ok),
        }
    }
}

impl AsyncWrite for Stream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write(context, bytes),
            Self::Memory(stream) => stream.poll_write(context, &[IoSlice::new(bytes)]),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_write_vectored(context, slices),
            Self::Memory(stream) => stream.poll_write(context, slices),
        }
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            Self::Tcp(socket) => Pin::new(socket).poll_shutdown(context),
            Self::Memory(stream) => {
                stream.shut_down();
                Poll::Ready(Ok(()))
            }
        }
    }
}
