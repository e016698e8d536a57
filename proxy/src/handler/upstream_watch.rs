//! Relays an upstream watch, tracking only event boundaries.
//!
//! A drain ends the watch between two events, because a partial event or a broken stream makes the client
//! relist. A fallback watch also ends after a jittered lifetime. By then upstream has sent a bookmark, from
//! which the client resumes in the mirror.
//!
//! Upstream closes some watches at a compacted revision immediately and without an error, and clients retry
//! them forever. If the mirror knows that the revision is old, weir adds the 410 event.

use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{StatusCode, header};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::{Instant, sleep_until};
use weir_core::Status;
use weir_upstream::BoxError;

use crate::drain::DrainDeadline;
use crate::flow_control::fallback::Place;
use crate::passthrough::{PassReason, PassedBody};
use crate::response::body::{ProxyBody, Segments};

/// The minimum and maximum lifetime of a fallback watch. Upstream sends a bookmark every minute.
const STAY: (Duration, Duration) = (Duration::from_secs(75), Duration::from_secs(135));

/// A watch that ends this soon without an event was rejected: the shortest `timeoutSeconds` is 1.
const AT_ONCE: Duration = Duration::from_millis(900);

/// Tracks event boundaries in a watch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Framing {
    /// Newline-delimited events.
    Lines {
        /// Whether the last byte was a newline.
        is_between: bool,
    },
    /// Events with a four-byte length prefix.
    Lengths {
        /// The number of prefix bytes seen.
        head: u8,
        /// The partial length, or the event's remaining bytes once the prefix is complete.
        left: u32,
    },
}

/// A watch that is passed through.
struct Passing<B> {
    body: B,
    framing: Framing,
    turn: DrainDeadline,
    /// The fallback limiter permit, if any, and the deadline for ending the watch.
    place: Option<(Place, Instant)>,
    expired: Option<Expired>,
}

/// The 410 event to send if upstream closes the watch before `until` without sending data.
struct Expired {
    event: Bytes,
    until: Instant,
}

/// Builds the response body for an upstream watch with known framing.
pub(crate) fn watch(
    (body, why): (PassedBody, PassReason),
    framing: Framing,
    (turn, place): (DrainDeadline, Option<Place>),
) -> ProxyBody {
    let expired = (why == PassReason::TooOld).then(|| Expired::of(framing));
    let passing = Passing::new((body, framing), turn, place).or_expired(expired);
    ProxyBody::stream(futures_util::stream::try_unfold(passing, |mut passing| async move {
        Ok::<_, BoxError>(passing.next().await?.map(|data| (Segments::from(data), passing)))
    }))
}

// === impl Framing ===

impl Framing {
    /// The framing of a watch response. `None` for errors, compressed bodies and unknown media types.
    pub(crate) fn of(answer: &Parts) -> Option<Self> {
        if answer.status != StatusCode::OK || answer.headers.contains_key(header::CONTENT_ENCODING) {
            return None;
        }
        let media = answer.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
        match media.split(';').next()?.trim() {
            "application/json" => Some(Self::Lines { is_between: true }),
            "application/vnd.kubernetes.protobuf" => Some(Self::Lengths { head: 0, left: 0 }),
            _ => None,
        }
    }

    fn is_between(self) -> bool {
        match self {
            Self::Lines { is_between } => is_between,
            Self::Lengths { head, .. } => head == 0,
        }
    }

    fn pass(&mut self, mut data: &[u8]) {
        match self {
            Self::Lines { is_between } => {
                *is_between = data.last().map_or(*is_between, |last| *last == b'\n');
            }
            Self::Lengths { head, left } => {
                while let Some((first, rest)) = data.split_first() {
                    if *head < 4 {
                        (*head, *left, data) = (*head + 1, *left << 8 | u32::from(*first), rest);
                    } else {
                        let taken = data.len().min(usize::try_from(*left).unwrap_or(usize::MAX));
                        // `taken` is at most `left`, so it fits in a `u32`.
                        *left -= u32::try_from(taken).unwrap_or(*left);
                        data = &data[taken..];
                    }
                    if *head == 4 && *left == 0 {
                        *head = 0;
                    }
                }
            }
        }
    }
}

// === impl Expired ===

impl Expired {
    fn of(framing: Framing) -> Self {
        let status = Status::watch_compacted();
        let event = match framing {
            Framing::Lines { .. } => status.to_watch_line().into(),
            Framing::Lengths { .. } => status.to_watch_frame().into(),
        };
        Self { event, until: Instant::now() + AT_ONCE }
    }
}

// === impl Passing ===

impl<B> Passing<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    fn new((body, framing): (B, Framing), turn: DrainDeadline, place: Option<Place>) -> Self {
        let place = place.map(|place| (place, Instant::now() + rand::random_range(STAY.0..STAY.1)));
        Self { body, framing, turn, place, expired: None }
    }

    fn or_expired(self, expired: Option<Expired>) -> Self {
        Self { expired, ..self }
    }

    /// The next bytes, or `None` once upstream, the lifetime or a drain ends the watch. Trailers are ignored.
    async fn next(&mut self) -> Result<Option<Bytes>, BoxError> {
        let end = self.place.as_ref().map(|(_, end)| *end);
        loop {
            let is_between = self.framing.is_between();
            let is_over = end.is_some_and(|end| Instant::now() >= end);
            if is_between && (is_over || self.turn.has_passed()) {
                return Ok(None);
            }
            let over = async {
                match end {
                    Some(end) => sleep_until(end).await,
                    None => std::future::pending().await,
                }
            };
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                () = self.turn.wait(), if is_between => return Ok(None),
                () = over, if is_between => return Ok(None),
            };
            let Some(frame) = frame.transpose().map_err(Into::into)? else {
                let expired = self.expired.take().filter(|expired| Instant::now() < expired.until);
                return Ok(expired.map(|expired| expired.event));
            };
            if let Ok(data) = frame.into_data() {
                self.expired = None;
                self.framing.pass(&data);
                return Ok(Some(data));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::StreamExt;
    use http::Response;
    use http_body::Frame;
    use http_body_util::StreamBody;

    use super::*;
    use crate::drain::Drain;
    use crate::flow_control::fallback::Gate;

    fn answer(kind: &str) -> Parts {
        Response::builder().header(header::CONTENT_TYPE, kind).body(()).unwrap().into_parts().0
    }

    /// The offsets of detected event boundaries when `stream` arrives in chunks of `piece` bytes.
    fn ends(framing: Framing, stream: &[u8], piece: usize) -> Vec<usize> {
        let (mut framing, mut seen, mut ends) = (framing, 0, Vec::new());
        for data in stream.chunks(piece) {
            framing.pass(data);
            seen += data.len();
            ends.extend(framing.is_between().then_some(seen));
        }
        ends
    }

    #[test]
    fn event_boundaries_follow_newlines_or_length_prefixes() {
        let lines = Framing::of(&answer("application/json; charset=utf-8")).unwrap();
        assert!(lines.is_between());
        assert_eq!(ends(lines, b"{1}\n{22}\n{3", 1), [4, 9]);
        assert_eq!(ends(lines, b"{1}\n{22}\n{3", 3), [9]);
        let lengths = Framing::of(&answer("application/vnd.kubernetes.protobuf;stream=watch")).unwrap();
        let stream = [&[0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0], &[0, 0, 1, 2], &[7; 258], &[0, 0]].concat();
        assert_eq!(ends(lengths, &stream, 1), [7, 11, 273]);
        assert_eq!(ends(lengths, &stream, 273), [273]);
        assert_eq!(ends(lengths, &stream, 11), [11]);
    }

    /// The lifetime of a watch whose upstream sends `pieces` and then stays silent.
    async fn stay(pieces: &[&'static [u8]], place: Option<Place>) -> Duration {
        let began = Instant::now();
        let pieces: Vec<_> = pieces.iter().map(|piece| Ok(Frame::data(Bytes::from_static(piece)))).collect();
        let silence = futures_util::stream::pending::<Result<_, BoxError>>();
        let body = StreamBody::new(futures_util::stream::iter(pieces).chain(silence));
        let framing = Framing::Lines { is_between: true };
        let mut passing = Passing::new((body, framing), Drain::new().deadline(), place);
        let ended = async { while passing.next().await.unwrap().is_some() {} };
        let _ = tokio::time::timeout(Duration::from_secs(3_600), ended).await;
        began.elapsed()
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_watch_ends_between_events_after_a_jittered_lifetime() {
        let gate = Gate::new();
        let place = || Some(gate.watch(None).unwrap());
        let mut stays = Vec::new();
        for _ in 0..20 {
            stays.push(stay(&[b"{1}\n"], place()).await);
        }
        let may_be = STAY.0..=STAY.1 + Duration::from_millis(1);
        assert!(stays.iter().all(|stay| may_be.contains(stay)), "{stays:?}");
        assert!(
            stays.windows(2).any(|two| two[0].abs_diff(two[1]) > Duration::from_secs(1)),
            "lifetimes are not jittered"
        );
        let hour = Duration::from_secs(3_600);
        assert!(stay(&[b"{1}\n"], None).await >= hour, "other watches have no lifetime limit");
        assert!(stay(&[b"{1}\n{"], place()).await >= hour, "half an event");
    }

    /// The output of a watch at an old revision whose upstream sends `sent` and closes after `after`.
    async fn told(sent: Option<&'static [u8]>, after: Duration, framing: Framing) -> Vec<Bytes> {
        let pieces = futures_util::stream::iter(
            sent.map(|data| Ok::<_, BoxError>(Frame::data(Bytes::from_static(data)))),
        );
        let end = futures_util::stream::once(tokio::time::sleep(after)).filter_map(async |()| None);
        let body = StreamBody::new(Box::pin(pieces.chain(end)));
        let passing = Passing::<_>::new((body, framing), Drain::new().deadline(), None);
        let mut passing = passing.or_expired(Some(Expired::of(framing)));
        let mut told = Vec::new();
        while let Some(data) = passing.next().await.map_err(|error: BoxError| error).unwrap() {
            told.push(data);
        }
        told
    }

    #[tokio::test(start_paused = true)]
    async fn wr09_an_old_watch_that_upstream_closes_silently_gets_410() {
        let expired = Status::watch_compacted();
        let (lines, lengths) = (Framing::Lines { is_between: true }, Framing::Lengths { head: 0, left: 0 });
        assert_eq!(told(None, Duration::ZERO, lines).await, [expired.to_watch_line()]);
        assert_eq!(told(None, AT_ONCE / 2, lengths).await, [expired.to_watch_frame()]);
        assert!(told(None, Duration::from_secs(1), lines).await.is_empty(), "a valid timeoutSeconds");
        assert_eq!(
            told(Some(b"{1}\n"), Duration::ZERO, lines).await,
            ["{1}\n"],
            "upstream still has the revision"
        );
    }

    #[test]
    fn unknown_framing_is_not_tracked() {
        assert_eq!(Framing::of(&answer("application/cbor-seq")), None);
        assert_eq!(Framing::of(&answer("text/plain")), None);
        let mut refused = answer("application/json");
        refused.status = StatusCode::GONE;
        assert_eq!(Framing::of(&refused), None);
        let mut packed = answer("application/json");
        packed.headers.insert(header::CONTENT_ENCODING, "gzip".parse().unwrap());
        assert_eq!(Framing::of(&packed), None);
    }
}
