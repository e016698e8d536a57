//! The body that hyper polls. It counts its bytes, and ends the request's observation when it is dropped.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::{Body, SizeHint};
use weir_upstream::BoxError;

use super::write_timeout::TimedBody;
use crate::observe::Observation;
use crate::response::body::{NextFrame, Segments};

/// A response body and the observation of its request.
pub(super) struct ObservedBody {
    pub(super) body: TimedBody,
    pub(super) observation: Observation,
}

impl Body for ObservedBody {
    type Data = Segments;
    type Error = BoxError;

    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<NextFrame> {
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            self.observation.add_bytes(frame.data_ref().map_or(0, Segments::len));
        }
        Poll::Ready(frame)
    }

    fn is_end_stream(&self) -> bool {
        self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}
