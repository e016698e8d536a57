//! Coalesces the writes of an HTTP/2 connection.
//!
//! h2 writes and flushes each frame of at most 16 KiB separately, which costs a system call and two TLS
//! records. So flush is a no-op here. Bytes are sent when the buffer fills and by [`WriteBuffer::poll_send`],
//! which `http2` calls whenever the connection's task yields. No timer is involved.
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
pub(super) const MAX_BUFFERED: usize = 63 << 10;
/// The maximum payload of a TLS record.
const MAX_RECORD: usize = 16 << 10;
/// Below this size, copying a frame is cheaper than giving it its own record.
const SMALL_FRAME: usize = 2 << 10;
/// Slices per write: one for the buffer, plus as many as h2 passes.
const MAX_SLICES: usize = 1 + 64;

thread_local! {
    /// This thread's spare buffer, so that an idle connection holds none.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A byte stream that coalesces writes. Clones share the stream and must stay in one task.
#[derive(Debug)]
pub(super) struct WriteBuffer<S>(Arc<Mutex<Buffered<S>>>);

/// The place where large frames are buffered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum LargeFrames {
    /// In the inner stream, as TLS records, until it is flushed.
    InStream,
    /// In this buffer, like small frames.
    InBuffer,
}

#[derive(Debug)]
struct Buffered<S> {
    stream: S,
    large_frames: LargeFrames,
    is_flushed: bool,
    pending: Vec<u8>,
    /// The number of bytes of `pending` already sent.
    sent: usize,
}

impl<S: AsyncWrite + Unpin> WriteBuffer<S> {
    pub(super) fn new(stream: S, large_frames: LargeFrames) -> Self {
        Self(Arc::new(Mutex::new(Buffered {
            stream,
            large_frames,
            is_flushed: true,
            pending: Vec::new(),
            sent: 0,
        })))
    }

    /// Writes and flushes all buffered bytes.
    pub(super) fn poll_send(&self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.0.lock().poll_send(context)
    }
}

impl<S> Clone for WriteBuffer<S> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WriteBuffer<S> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0.lock().stream).poll_read(context, buffer)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WriteBuffer<S> {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let mut buffered = self.0.lock();
        if buffered.pending.len() == MAX_BUFFERED {
            ready!(buffered.poll_send(context))?;
        }
        buffered.is_flushed = false;
        if buffered.large_frames == LargeFrames::InStream
            && slices.iter().map(|slice| slice.len()).sum::<usize>() >= SMALL_FRAME
        {
            return buffered.poll_record(context, slices);
        }
        Poll::Ready(Ok(buffered.copy_in(slices)))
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

impl<S: AsyncWrite + Unpin> Buffered<S> {
    /// Copies as much as fits into the buffer and returns the byte count.
    fn copy_in(&mut self, slices: &[IoSlice<'_>]) -> usize {
        if self.pending.capacity() == 0 {
            self.pending = SPARE.take();
            self.pending.reserve_exact(MAX_BUFFERED);
        }
        let before = self.pending.len();
        for slice in slices {
            let capacity = MAX_BUFFERED - self.pending.len();
            self.pending.extend_from_slice(&slice[..slice.len().min(capacity)]);
        }
        self.pending.len() - before
    }

    /// Writes the buffer plus enough of `slices` to fill its last TLS record. Returns the bytes taken from
    /// `slices`.
    fn poll_record(&mut self, context: &mut Context<'_>, slices: &[IoSlice<'_>]) -> Poll<io::Result<usize>> {
        loop {
            let pending = &self.pending[self.sent..];
            let (mut record, mut count) = ([IoSlice::new(pending); MAX_SLICES], 1);
            let mut capacity = MAX_RECORD - pending.len() % MAX_RECORD;
            for slice in slices.iter().take(MAX_SLICES - 1) {
                record[count] = IoSlice::new(&slice[..slice.len().min(capacity)]);
                capacity -= record[count].len();
                count += usize::from(!record[count].is_empty());
            }
            match ready!(Pin::new(&mut self.stream).poll_write_vectored(context, &record[..count]))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                written if written <= pending.len() => self.sent += written,
                written => {
                    let taken = written - pending.len();
                    self.pending.clear();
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
        while self.sent < self.pending.len() {
            let rest = &self.pending[self.sent..];
            match ready!(Pin::new(&mut self.stream).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.sent += sent,
            }
        }
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.pending.clear();
        (self.sent, self.is_flushed) = (0, true);
        if self.pending.capacity() > 0 {
            SPARE.set(std::mem::take(&mut self.pending));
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
        let (mut client, server) = duplex(MAX_BUFFERED);
        let (mut stream, mut read) = (WriteBuffer::new(server, LargeFrames::InBuffer), [0; 16]);
        for frame in [b"one", b"two"] {
            stream.write_all(frame).await.unwrap();
            stream.flush().await.unwrap();
        }
        assert!(client.read(&mut read).now_or_never().is_none());
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        assert_eq!(client.read(&mut read).await.unwrap(), 6);
        assert_eq!(stream.0.lock().pending.capacity(), 0);
    }

    #[tokio::test]
    async fn frames_keep_their_order_across_partial_writes() {
        let sizes = [9, SMALL_FRAME, MAX_RECORD + 9, SMALL_FRAME - 1, 3 * MAX_RECORD, 7_000].into_iter();
        let sizes = sizes.chain([1_000; 90]).chain([MAX_RECORD, 5]);
        let mut bytes = (0..=250).cycle();
        let frames: Vec<Vec<u8>> = sizes.map(|size| bytes.by_ref().take(size).collect()).collect();
        for capacity in [9, 1_000, MAX_RECORD, 10 * MAX_BUFFERED] {
            let (mut client, server) = duplex(capacity);
            let (mut stream, mut read) = (WriteBuffer::new(server, LargeFrames::InStream), Vec::new());
            let write = async {
                for frame in &frames {
                    stream.write_all_buf(&mut bytes::Buf::chain(&frame[..3], &frame[3..])).await?;
                }
                stream.shutdown().await
            };
            tokio::try_join!(write, client.read_to_end(&mut read)).unwrap();
            assert!(read == frames.concat(), "{capacity}");
        }
    }

    #[tokio::test]
    async fn a_large_frame_bypasses_the_buffer_if_the_stream_buffers_it() {
        let (mut client, server) = duplex(MAX_BUFFERED);
        let mut stream = WriteBuffer::new(tokio::io::BufWriter::new(server), LargeFrames::InStream);
        stream.write_all(&[1; SMALL_FRAME]).await.unwrap();
        assert_eq!(stream.0.lock().pending.capacity(), 0);
        poll_fn(|context| stream.poll_send(context)).await.unwrap();
        assert_eq!(client.read(&mut [0; SMALL_FRAME]).now_or_never().unwrap().unwrap(), SMALL_FRAME);
    }

    #[tokio::test]
    async fn the_buffer_is_bounded_and_flushed_on_shutdown() {
        let (mut client, server) = duplex(1_000);
        let (mut stream, mut read) = (WriteBuffer::new(server, LargeFrames::InBuffer), Vec::new());
        let response: Vec<u8> = (0..=250).cycle().take(3 * MAX_BUFFERED).collect();
        assert!(stream.write_all(&response).now_or_never().is_none());
        assert_eq!(stream.0.lock().pending.capacity(), MAX_BUFFERED);
        tokio::try_join!(stream.shutdown(), client.read_to_end(&mut read)).unwrap();
        assert!(read == response[..MAX_BUFFERED]);
    }
}
