//! Recognizes a client that floods its connection with small WINDOW_UPDATE frames.
//!
//! Go acknowledges every read of 4 KiB, which is how it reads gzip. Waking up for each costs more than sending the
//! response, and nothing waits for them: Go's window is 4 MiB. A client with a smaller one depends on its updates.

use tokio::time::Instant;
use weir_daemon::limiter::TokenBucket;

/// The length of a WINDOW_UPDATE frame, and how it starts: its payload's length, its type and no flags.
const FRAME_BYTES: usize = 13;
const FRAME_START: &[u8] = b"\0\0\x04\x08\0";
/// Clients that depend on their updates return half a window at once, which is 32 KiB or more.
const MAX_SMALL_INCREMENT: u32 = 8 << 10;
/// The rate of small updates above which they are a flood.
const UPDATES_PER_SECOND: u64 = 400;
/// The updates at once that are no flood yet. Go sends 128 for 256 KiB, so smaller responses delay no request.
const BURST: u64 = 127;

/// The smallest window, of a stream and of the connection, that lasts through a rest of the socket.
const MIN_WINDOW: u32 = 4 << 20;
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The recent small updates of one connection.
#[derive(Debug)]
pub(super) struct WindowUpdates {
    /// `None` until the first frames have been read.
    has_large_windows: Option<bool>,
    received: TokenBucket,
}

impl Default for WindowUpdates {
    fn default() -> Self {
        Self {
            has_large_windows: None,
            received: TokenBucket::new(UPDATES_PER_SECOND, BURST, Instant::now()),
        }
    }
}

impl WindowUpdates {
    /// Takes the bytes of one read, and returns whether they are part of a flood. This is a guess, since a read need
    /// not start with a frame.
    pub(super) fn is_flood(&mut self, read: &[u8]) -> bool {
        let read = read.strip_prefix(PREFACE).unwrap_or(read);
        if read.is_empty()
            || !*self.has_large_windows.get_or_insert_with(|| first_window(read) >= Some(MIN_WINDOW))
        {
            return false;
        }
        let (frames, rest) = read.as_chunks::<FRAME_BYTES>();
        if frames.is_empty() || !rest.is_empty() || !frames.iter().all(is_small_update) {
            return false;
        }
        !self.received.take_up_to(frames.len() as u64, Instant::now())
    }
}

/// The smaller of the windows that a client's SETTINGS frame and the WINDOW_UPDATE frame after it announce.
fn first_window(frames: &[u8]) -> Option<u32> {
    let [0, 0, length, 4, 0, 0, 0, 0, 0, rest @ ..] = frames else { return None };
    let (settings, rest) = rest.split_at_checked((*length).into())?;
    let of_stream = settings.as_chunks::<6>().0.iter().rfind(|setting| setting.starts_with(&[0, 4]))?;
    let of_connection = rest.strip_prefix(FRAME_START)?.strip_prefix(&[0; 4])?;
    Some(u32::from_be_bytes(*of_stream.last_chunk()?).min(u32::from_be_bytes(*of_connection.first_chunk()?)))
}

fn is_small_update(frame: &[u8; FRAME_BYTES]) -> bool {
    let increment = frame.last_chunk().copied().map(u32::from_be_bytes);
    frame.starts_with(FRAME_START) && increment <= Some(MAX_SMALL_INCREMENT)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A connection whose client has announced these windows.
    fn opened(of_stream: u32, of_connection: u32) -> WindowUpdates {
        let settings = b"\0\0\x0c\x04\0\0\0\0\0\0\x02\0\0\0\0\0\x04";
        let frames =
            [settings, &of_stream.to_be_bytes()[..], FRAME_START, &[0; 4], &of_connection.to_be_bytes()];
        let mut updates = WindowUpdates::default();
        assert!(!updates.is_flood(PREFACE) && !updates.is_flood(&frames.concat()));
        updates
    }

    fn of_go() -> WindowUpdates {
        opened(4 << 20, 1 << 30)
    }

    #[test]
    fn a_client_with_a_small_window_never_floods() {
        let read = [FRAME_START, &[0; 4], &4096_u32.to_be_bytes()].concat().repeat(1_000);
        assert!(of_go().is_flood(&read));
        assert!(!opened(64 << 10, 1 << 30).is_flood(&read));
        assert!(!opened(4 << 20, 64 << 10).is_flood(&read));
        assert!(!WindowUpdates::default().is_flood(&read), "no window was announced");
    }

    /// How many of 100 reads are part of a flood. Each has an update for the connection and one for a stream.
    async fn floods(increment: u32, gap: Duration, suffix: &[u8]) -> usize {
        let frame = |stream: u32| [FRAME_START, &stream.to_be_bytes(), &increment.to_be_bytes()].concat();
        let read = [&frame(0), &frame(1), suffix].concat();
        let (mut updates, mut floods) = (of_go(), 0);
        for _ in 0..100 {
            floods += usize::from(updates.is_flood(&read));
            tokio::time::advance(gap).await;
        }
        floods
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_response_causes_no_flood_however_large() {
        let update = [FRAME_START, &[0; 4], &4096_u32.to_be_bytes()].concat();
        let mut updates = of_go();
        for record in 0..100 {
            assert!(!updates.is_flood(&update.repeat(8)), "record {record}");
            tokio::time::advance(Duration::from_millis(25)).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_frequent_small_updates_are_a_flood() {
        let often = Duration::ZERO;
        assert_eq!(floods(4 << 10, often, b"").await, 37, "those after 252 KiB");
        assert_eq!(floods(32 << 10, often, b"").await, 0, "half of a default window");
        assert_eq!(floods(4 << 10, Duration::from_millis(5), b"").await, 0, "a watch of 800 KB a second");
        assert_eq!(
            floods(4 << 10, often, b"\0\0\x04\x01\x05\0\0\0\x03\x82\x84\x87\xbe").await,
            0,
            "with a request"
        );
    }
}
