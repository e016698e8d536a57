//! Relays an upstream watch, tracking only event boundaries.
//!
//! A drain ends the watch between two events, because a partial event or a broken stream makes the client
//! relist. A watch of Events does not end before a deletion either: that may share the revision of the last event, and
//! the client's next watch would not get it.
//!
//! Upstream closes some watches at a compacted revision immediately and without an error, and clients retry
//! them forever. If the mirror knows that the revision is old, weir adds the 410 event.

use std::time::Duration;

use bytes::Bytes;
use http::response::Parts;
use http::{StatusCode, header};
use http_body::Body;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout};
use weir_core::Status;
use weir_core::mirror::Format;
use weir_upstream::BoxError;

use crate::drain::DrainDeadline;
use crate::flow_control::fallback::FallbackPermit;
use crate::pass::Pass;
use crate::passthrough::PassedBody;
use crate::response::body::{ProxyBody, Segments};

/// A watch that ends this soon without an event was rejected: the shortest `timeoutSeconds` is 1.
const SILENT_REJECTION_WINDOW: Duration = Duration::from_millis(900);
/// A drain takes this pause for the end of a revision, whose deletions the apiserver sends within about 50 ms.
const REVISION_PAUSE: Duration = Duration::from_millis(500);

/// Tracks event boundaries in a watch stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Framing {
    /// Newline-delimited events.
    Lines {
        /// Whether the last byte was a newline.
        is_at_boundary: bool,
    },
    /// Events with a four-byte length prefix.
    Lengths {
        /// The number of prefix bytes seen.
        prefix_bytes: u8,
        /// The partial length, or the event's remaining bytes once the prefix is complete.
        remaining: u32,
    },
}

/// A watch that is passed through.
pub(super) struct UpstreamWatch<B> {
    body: B,
    framing: Framing,
    drain: DrainDeadline,
    /// See [`weir_core::KindFacts::deletions_share_revision`].
    pub(super) deletions_share_revision: bool,
    _permit: Option<FallbackPermit>,
    expired: Option<ExpiredEvent>,
}

/// The 410 event to send if upstream closes the watch before `until` without sending data.
struct ExpiredEvent {
    event: Bytes,
    until: Instant,
}

impl UpstreamWatch<PassedBody> {
    /// Builds the response body of a watch that stays upstream.
    pub(super) fn into_body(self) -> ProxyBody {
        ProxyBody::stream(futures_util::stream::try_unfold(self, |mut watch| async move {
            Ok::<_, BoxError>(watch.next().await?.map(|data| (Segments::from(data), watch)))
        }))
    }
}

impl Framing {
    /// The framing of a watch response. `None` for errors, compressed bodies and unknown media types.
    pub(super) fn of(response: &Parts) -> Option<Self> {
        if response.status != StatusCode::OK || response.headers.contains_key(header::CONTENT_ENCODING) {
            return None;
        }
        let media = response.headers.get(header::CONTENT_TYPE)?.to_str().ok()?;
        match media.split(';').next()?.trim() {
            "application/json" => Some(Self::Lines { is_at_boundary: true }),
            "application/vnd.kubernetes.protobuf" => Some(Self::Lengths { prefix_bytes: 0, remaining: 0 }),
            _ => None,
        }
    }

    fn is_at_boundary(self) -> bool {
        match self {
            Self::Lines { is_at_boundary } => is_at_boundary,
            Self::Lengths { prefix_bytes, .. } => prefix_bytes == 0,
        }
    }

    /// Whether the event that begins with `data` is a deletion, or may still turn out to be one.
    fn may_be_deletion(self, data: &[u8]) -> bool {
        let (skipped, start): (usize, &[u8]) = match self {
            Self::Lines { .. } => (0, br#"{"type":"DELETED""#),
            Self::Lengths { .. } => (4, b"\x0a\x07DELETED"),
        };
        data.iter().skip(skipped).zip(start).all(|(byte, expected)| byte == expected)
    }

    fn advance(&mut self, mut data: &[u8]) {
        match self {
            Self::Lines { is_at_boundary } => {
                *is_at_boundary = data.last().map_or(*is_at_boundary, |last| *last == b'\n');
            }
            Self::Lengths { prefix_bytes, remaining } => {
                while let Some((first, rest)) = data.split_first() {
                    if *prefix_bytes < 4 {
                        (*prefix_bytes, *remaining, data) =
                            (*prefix_bytes + 1, *remaining << 8 | u32::from(*first), rest);
                    } else {
                        let taken = data.len().min(usize::try_from(*remaining).unwrap_or(usize::MAX));
                        // `taken` is at most `remaining`, so it fits in a `u32`.
                        *remaining -= u32::try_from(taken).unwrap_or(*remaining);
                        data = &data[taken..];
                    }
                    if *prefix_bytes == 4 && *remaining == 0 {
                        *prefix_bytes = 0;
                    }
                }
            }
        }
    }
}

impl ExpiredEvent {
    fn of(framing: Framing) -> Self {
        let status = Status::watch_compacted();
        let event = match framing {
            Framing::Lines { .. } => status.to_watch_line().into(),
            Framing::Lengths { .. } => status.to_watch_frame().into(),
        };
        Self { event, until: Instant::now() + SILENT_REJECTION_WINDOW }
    }
}

impl<B> UpstreamWatch<B>
where
    B: Body<Data = Bytes, Error: Into<BoxError>> + Unpin,
{
    pub(super) fn new(
        body: B,
        pass: Pass,
        framing: Framing,
        drain: DrainDeadline,
        permit: Option<FallbackPermit>,
    ) -> Self {
        let expired = (pass == Pass::TooOld).then(|| ExpiredEvent::of(framing));
        Self { body, framing, drain, deletions_share_revision: false, _permit: permit, expired }
    }

    pub(super) fn format(&self) -> Format {
        match self.framing {
            Framing::Lines { .. } => Format::Json,
            Framing::Lengths { .. } => Format::Protobuf,
        }
    }

    /// The next bytes, or `None` once upstream or a drain ends the watch. Trailers are ignored. Cancel safe.
    pub(super) async fn next(&mut self) -> Result<Option<Bytes>, BoxError> {
        loop {
            let is_at_boundary = self.framing.is_at_boundary();
            if is_at_boundary && self.drain.has_passed() {
                return Ok(Box::pin(self.next_deletions()).await);
            }
            let frame = tokio::select! {
                biased;
                frame = self.body.frame() => frame,
                () = self.drain.wait(), if is_at_boundary => return Ok(Box::pin(self.next_deletions()).await),
            };
            let Some(frame) = frame.transpose().map_err(Into::into)? else {
                let expired = self.expired.take().filter(|expired| Instant::now() < expired.until);
                return Ok(expired.map(|expired| expired.event));
            };
            if let Ok(data) = frame.into_data() {
                self.expired = None;
                self.framing.advance(&data);
                return Ok(Some(data));
            }
        }
    }

    /// The next bytes of a watch that is drained, if they may belong to the revision of its last event.
    async fn next_deletions(&mut self) -> Option<Bytes> {
        let frame = self
            .deletions_share_revision
            .then(|| timeout(REVISION_PAUSE, self.body.frame()))?
            .await
            .ok()??;
        let data = frame.ok()?.into_data().ok().filter(|data| self.framing.may_be_deletion(data))?;
        self.framing.advance(&data);
        Some(data)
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
    use crate::flow_control::fallback::FallbackLimiter;

    fn response(kind: &str) -> Parts {
        Response::builder().header(header::CONTENT_TYPE, kind).body(()).unwrap().into_parts().0
    }

    /// The offsets of detected event boundaries when `stream` arrives in chunks of `chunk` bytes.
    fn ends(framing: Framing, stream: &[u8], chunk: usize) -> Vec<usize> {
        let (mut framing, mut seen, mut ends) = (framing, 0, Vec::new());
        for data in stream.chunks(chunk) {
            framing.advance(data);
            seen += data.len();
            ends.extend(framing.is_at_boundary().then_some(seen));
        }
        ends
    }

    #[test]
    fn event_boundaries_follow_newlines_or_length_prefixes() {
        let lines = Framing::of(&response("application/json; charset=utf-8")).unwrap();
        assert!(lines.is_at_boundary());
        assert_eq!(ends(lines, b"{1}\n{22}\n{3", 1), [4, 9]);
        assert_eq!(ends(lines, b"{1}\n{22}\n{3", 3), [9]);
        let lengths = Framing::of(&response("application/vnd.kubernetes.protobuf;stream=watch")).unwrap();
        let stream = [&[0, 0, 0, 3][..], b"abc", &[0, 0, 0, 0], &[0, 0, 1, 2], &[7; 258], &[0, 0]].concat();
        assert_eq!(ends(lengths, &stream, 1), [7, 11, 273]);
        assert_eq!(ends(lengths, &stream, 273), [273]);
        assert_eq!(ends(lengths, &stream, 11), [11]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_fallback_watch_lasts_as_long_as_upstream_keeps_it() {
        let body = StreamBody::new(futures_util::stream::pending::<Result<Frame<Bytes>, BoxError>>());
        let framing = Framing::Lines { is_at_boundary: true };
        let permit = FallbackLimiter::new(50).watch(None).ok();
        let mut watch = UpstreamWatch::new(body, Pass::Loading, framing, Drain::new().deadline(), permit);
        timeout(Duration::from_secs(3_600), watch.next()).await.unwrap_err();
    }

    #[tokio::test(start_paused = true)]
    async fn a_drain_ends_a_watch_of_events_only_after_its_deletions() {
        const DELETED: &[u8] = b"{\"type\":\"DELETED\"}\n";
        for (deletions_share_revision, last, expected) in
            [(true, &b"{\"type\":\"ADDED\"}\n"[..], 2), (true, DELETED, 3), (false, DELETED, 0)]
        {
            let frames =
                [DELETED, DELETED, last].map(|data| Ok::<_, BoxError>(Frame::data(Bytes::from(data))));
            let body =
                StreamBody::new(futures_util::stream::iter(frames).chain(futures_util::stream::pending()));
            let (drain, framing) = (Drain::new(), Framing::Lines { is_at_boundary: true });
            let mut watch = UpstreamWatch::new(body, Pass::Loading, framing, drain.deadline(), None);
            watch.deletions_share_revision = deletions_share_revision;
            drain.begin(Duration::ZERO);
            let mut relayed = 0;
            while watch.next().await.unwrap().is_some() {
                relayed += 1;
            }
            assert_eq!(relayed, expected);
        }
    }

    /// The output of a watch at an old revision whose upstream sends `sent` and closes after `after`.
    async fn relayed(sent: Option<&'static [u8]>, after: Duration, framing: Framing) -> Vec<Bytes> {
        let chunks = futures_util::stream::iter(
            sent.map(|data| Ok::<_, BoxError>(Frame::data(Bytes::from_static(data)))),
        );
        let end = futures_util::stream::once(tokio::time::sleep(after)).filter_map(async |()| None);
        let body = StreamBody::new(Box::pin(chunks.chain(end)));
        let mut watch = UpstreamWatch::new(body, Pass::TooOld, framing, Drain::new().deadline(), None);
        let mut relayed = Vec::new();
        while let Some(data) = watch.next().await.map_err(|error: BoxError| error).unwrap() {
            relayed.push(data);
        }
        relayed
    }

    #[tokio::test(start_paused = true)]
    async fn wr09_an_old_watch_that_upstream_closes_silently_gets_410() {
        let expired = Status::watch_compacted();
        let (lines, lengths) =
            (Framing::Lines { is_at_boundary: true }, Framing::Lengths { prefix_bytes: 0, remaining: 0 });
        assert_eq!(relayed(None, Duration::ZERO, lines).await, [expired.to_watch_line()]);
        assert_eq!(relayed(None, SILENT_REJECTION_WINDOW / 2, lengths).await, [expired.to_watch_frame()]);
        assert!(relayed(None, Duration::from_secs(1), lines).await.is_empty(), "a valid timeoutSeconds");
        assert_eq!(
            relayed(Some(b"{1}\n"), Duration::ZERO, lines).await,
            ["{1}\n"],
            "upstream still has the revision"
        );
    }

    #[test]
    fn unknown_framing_is_not_tracked() {
        assert_eq!(Framing::of(&response("application/cbor-seq")), None);
        assert_eq!(Framing::of(&response("text/plain")), None);
        let mut refused = response("application/json");
        refused.status = StatusCode::GONE;
        assert_eq!(Framing::of(&refused), None);
        let mut compressed = response("application/json");
        compressed.headers.insert(header::CONTENT_ENCODING, "gzip".parse().unwrap());
        assert_eq!(Framing::of(&compressed), None);
    }
}
