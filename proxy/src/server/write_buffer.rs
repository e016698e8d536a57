//! Coalesces the writes of an HTTP/2 connection.
//!
//! h2 writes and flushes each frame of at most 16 KiB separately, which costs a system call and two TLS
//! records. So flush is a no-op here. Bytes are sent when the buffer fills and by [`Gathered::poll_send`],
//! which `multiplex` calls whenever the connection's task yields. No timer is involved.
//!
//! TLS copies data to encrypt it anyway, so with TLS the records are buffered, and only small frames are
//! copied here to share a record.

use std::cell::Cell;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// The maximum buffered bytes, even if the client does not read. With four TLS record headers this fits the
/// 64 KiB that the kernel sends as one packet.
pub(crate) const MOST: usize = 63 << 10;
/// The maximum payload of a TLS record.
const RECORD: usize = 16 << 10;
/// Below this size, copying a frame is cheaper than giving it its own record.
const SMALL: usize = 2 << 10;
/// Slices per write: one for the buffer, plus as many as h2 passes.
const SLICES: usize = 1 + 64;

thread_local! {
    /// This thread's spare buffer, so that an idle connection holds none.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A byte stream that coalesces writes. Clones share the stream and must stay in one task.
#[derive(Debug)]
pub(crate) struct Gathered<S>(Arc<Mutex<Buffered<S>>>);

/// The place where large frames are buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Keeper {
    /// In the inner stream, as TLS records, until it is flushed.
    Stream,
    /// In this buffer, like small frames.
    Buffer,
}

#[derive(Debug)]
struct Buffered<S> {
    stream: S,
    keeper: Keeper,
    is_flushed: bool,
    waiting: Vec<u8>,
    /// The number of bytes of `waiting` already sent.
    sent: usize,
}

// === impl Gathered ===

impl<S: AsyncWrite + Unpin> Gathered<S> {
    pub(crate) fn new(stream: S, keeper: Keeper) -> Self {
        Self(Arc::new(Mutex::new(Buffered {
            stream,
            keeper,
            is_flushed: true,
            waiting: Vec::new(),
            sent: 0,
        })))
    }

    /// Writes and flushes all buffered bytes.
    pub(crate) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(context)
    }
}

impl<S> Clone for Gathered<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Gathered<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Gathered<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        if buffered.waiting.len() == MOST {
            ready!(buffered.poll_send(context))?;
        }
        buffered.is_flushed = false;
        if buffered.keeper == Keeper::Stream && slices.iter().map(|slice| slice.len()).sum::<usize>() >= SMALL
        {
            return buffered.poll_record(context, slices);
        }
        Poll::Ready(Ok(buffered.gather(slices)))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut buffered = self.0.lock();
        ready!(buffered.poll_send(context))?;
        Pin::new(&mut buffered.stream).poll_shutdown(context)
    }
}

// === impl Buffered ===

impl<S: AsyncWrite + Unpin> Buffered<S> {
    /// Copies as much as fits into the buffer and returns the byte count.
    fn gather(&mut self, slices: &[IoSlice<'_>]) -> usize {
        if self.waiting.capacity() == 0 {
            self.waiting = SPARE.take();
            self.waiting.reserve_exact(MOST);
        }
        let before = self.waiting.len();
        for slice in slices {
            let room = MOST - self.waiting.len();
            self.waiting.extend_from_slice(&slice[..slice.len().min(room)]);
        }
        self.waiting.len() - before
    }

    /// Writes the buffer plus enough of `slices` to fill its last TLS record. Returns the bytes taken from
    /// `slices`.
    fn poll_record(&mut self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        loop {
            let waiting = &self.waiting[self.sent..];
            let (mut record, mut count) = ([IoSlice::new(waiting); SLICES], 1);
            let mut room = RECORD - waiting.len() % RECORD;
            for slice in slices.iter().take(SLICES - 1) {
                record[count] = IoSlice::new(&slice[..slice.len().min(room)]);
                room -= record[count].len();
                count += usize::from(!record[count].is_empty());
            }
            match ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &record[..count]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written <= waiting.len() => self.sent += written,
                written => {
                    let taken = written - waiting.len();
                    self.waiting.clear();
                    self.sent = 0;
                    return Poll::Ready(Ok(taken));
                }
            }
        }
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if self.is_flushed {
            return Poll::Ready(Ok(()));
        }
        while self.sent < self.waiting.len() {
            let rest = &self.waiting[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.waiting.clear();
        (self.sent, self.is_flushed) = (0, true);
        if self.waiting.capacity() > 0 {
            SPARE.set(std::mem::take(&mut self.waiting));
        }
        Poll::Ready(Ok(()))
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn writes_are_buffered_until_poll_send_which_frees_the_buffer() {
        let (mut client, server) = duplex(MOST);
        let (mut stream, mut read) = (Gathered::new(server, Keeper::Buffer), [0; 16]);
        for frame in [b"one", b"two"] {
            stream.write_all(frame).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert!(client.read(&mut read).now_or_never().is_none());
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        assert_eq!(client.read(&mut read).await.unwrap(), 6);
        assert_eq!(stream.0.lock().waiting.capacity(), 0);
    }

    #[tokio::test]
    async fn frames_keep_their_order_across_partial_writes() {
        let sizes = [9, SMALL, RECORD + 9, SMALL - 1, 3 * RECORD, 7_000].into_iter();
        let sizes = sizes.chain([1_000; 90]).chain([RECORD, 5]);
        let mut bytes = (0..=250).cycle();
        let frames: Vec<Vec<u8>> = sizes.map(|size| bytes.by_ref().take(size).collect()).collect();
        for room in [9, 1_000, RECORD, 10 * MOST] {
            let (mut client, server) = duplex(room);
            let (mut stream, mut read) = (Gathered::new(server, Keeper::Stream), Vec::new());
            let write = async {
                for frame in &frames {
                    stream.write_all_buf(&mut bytes::Buf::chain(&frame[..3], &frame[3..])).await?;
                }
                stream.shutdown().await
            };
            tokio::try_join!(write, client.read_to_end(&mut read)).unwrap();
            assert!(read == frames.concat(), "{room}");
        }
    }

    #[tokio::test]
    async fn a_large_frame_bypasses_the_buffer_if_the_stream_buffers_it() {
        let (mut client, server) = duplex(MOST);
        let mut stream = Gathered::new(tokio::io::BufWriter::new(server), Keeper::Stream);
        stream.write_all(&[1; SMALL]).await.unwrap();
        assert_eq!(stream.0.lock().waiting.capacity(), 0);
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        assert_eq!(client.read(&mut [0; SMALL]).now_or_never().unwrap().unwrap(), SMALL);
    }

    #[tokio::test]
    async fn the_buffer_is_bounded_and_flushed_on_shutdown() {
        let (mut client, server) = duplex(1_000);
        let (mut stream, mut read) = (Gathered::new(server, Keeper::Buffer), Vec::new());
        let answer: Vec<u8> = (0..=250).cycle().take(3 * MOST).collect();
        assert!(stream.write_all(&answer).now_or_never().is_none());
        assert_eq!(stream.0.lock().waiting.capacity(), MOST);
        tokio::try_join!(stream.shutdown(), client.read_to_end(&mut read)).unwrap();
        assert!(read == answer[..MOST]);
    }
}
