//! A connection in memory. Like TCP, it delivers bytes in order after a delay, makes a writer wait for a reader
//! that has stopped, and closes each direction by itself. tokio's `duplex` has no delay.

use std::collections::VecDeque;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use bytes::{Buf, Bytes};
use parking_lot::Mutex;
use tokio::io::ReadBuf;
use tokio::task::coop;
use tokio::time::{Instant, Sleep, sleep};

/// The unread bytes of one direction. A writer waits beyond that, as it does for full socket buffers.
const CAPACITY: usize = 256 << 10;

/// One end of a connection in memory.
#[derive(Debug)]
pub struct MemoryStream {
    incoming: Arc<Mutex<Pipe>>,
    outgoing: Arc<Mutex<Pipe>>,
    delay: Duration,
    /// Wakes the reader when the next segment arrives.
    arrival: Pin<Box<Sleep>>,
}

/// One direction of a connection.
#[derive(Debug, Default)]
struct Pipe {
    /// Each write with the time of its arrival. An empty one is the end of the stream.
    segments: VecDeque<(Instant, Bytes)>,
    unread: usize,
    /// Whether the writer has shut down or the reader is gone.
    is_closed: bool,
    reader: Option<Waker>,
    writer: Option<Waker>,
}

impl MemoryStream {
    /// Both ends of a connection whose bytes take `delay` in each direction.
    pub(super) fn pair(delay: Duration) -> [Self; 2] {
        let [up, down]: [Arc<Mutex<Pipe>>; 2] = Default::default();
        let end = |incoming, outgoing| Self { incoming, outgoing, delay, arrival: Box::pin(sleep(delay)) };
        [end(down.clone(), up.clone()), end(up, down)]
    }

    pub(super) fn poll_read(&mut self, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<()> {
        let budget = ready!(coop::poll_proceed(context));
        let mut pipe = self.incoming.lock();
        let Some(&(arrives, _)) = pipe.segments.front() else {
            pipe.reader = Some(context.waker().clone());
            return Poll::Pending;
        };
        if arrives > Instant::now() {
            self.arrival.as_mut().reset(arrives);
            ready!(self.arrival.as_mut().poll(context));
        }
        pipe.take_arrived(buffer);
        budget.made_progress();
        Poll::Ready(())
    }

    pub(super) fn poll_write(
        &self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let budget = ready!(coop::poll_proceed(context));
        let mut pipe = self.outgoing.lock();
        if pipe.is_closed {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let room = CAPACITY - pipe.unread;
        if room == 0 {
            pipe.writer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let mut segment = Vec::new();
        for slice in slices {
            segment.extend_from_slice(&slice[..slice.len().min(room - segment.len())]);
        }
        let written = segment.len();
        if written > 0 {
            pipe.send(segment.into(), self.delay);
        }
        budget.made_progress();
        Poll::Ready(Ok(written))
    }

    /// Ends the outgoing direction behind the bytes that are on their way.
    pub(super) fn shut_down(&self) {
        let mut pipe = self.outgoing.lock();
        if !std::mem::replace(&mut pipe.is_closed, true) {
            pipe.send(Bytes::new(), self.delay);
        }
    }
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        self.shut_down();
        let mut pipe = self.incoming.lock();
        pipe.is_closed = true;
        wake(&mut pipe.writer);
    }
}

impl Pipe {
    fn send(&mut self, segment: Bytes, delay: Duration) {
        self.unread += segment.len();
        self.segments.push_back((Instant::now() + delay, segment));
        wake(&mut self.reader);
    }

    /// Fills `buffer` with the bytes that have arrived. The end of the stream stays for later reads.
    fn take_arrived(&mut self, buffer: &mut ReadBuf<'_>) {
        let now = Instant::now();
        while let Some((arrives, segment)) = self.segments.front_mut() {
            let count = segment.len().min(buffer.remaining());
            if *arrives > now || count == 0 {
                break;
            }
            buffer.put_slice(&segment[..count]);
            segment.advance(count);
            self.unread -= count;
            if segment.is_empty() {
                self.segments.pop_front();
            }
        }
        wake(&mut self.writer);
    }
}

fn wake(waker: &mut Option<Waker>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::time::timeout;

    use super::*;
    use crate::network::Stream;

    const DELAY: Duration = Duration::from_millis(40);

    fn pair() -> [Stream; 2] {
        MemoryStream::pair(DELAY).map(|end| Stream::Memory(Box::new(end)))
    }

    #[tokio::test(start_paused = true)]
    async fn bytes_and_the_end_arrive_in_order_after_the_delay() {
        let [mut near, mut far] = pair();
        let started = Instant::now();
        near.write_all(b"one ").await.unwrap();
        near.write_all(b"two").await.unwrap();
        near.shutdown().await.unwrap();
        let mut received = String::new();
        far.read_to_string(&mut received).await.unwrap();
        assert_eq!((&*received, started.elapsed()), ("one two", DELAY));
        far.write_u8(3).await.unwrap();
        assert_eq!(near.read_u8().await.unwrap(), 3, "the other direction stays open");
    }

    #[tokio::test(start_paused = true)]
    async fn a_writer_waits_for_the_reader_and_fails_without_one() {
        let [mut near, mut far] = pair();
        near.write_all(&vec![0; CAPACITY]).await.unwrap();
        assert!(timeout(100 * DELAY, near.write_u8(1)).await.is_err());
        let (written, _) = tokio::join!(near.write_u8(1), far.read_u8());
        written.unwrap();
        let (written, ()) = tokio::join!(near.write_u8(1), async { drop(far) });
        assert_eq!(written.unwrap_err().kind(), io::ErrorKind::BrokenPipe);
    }
}
