//! A response body that holds its request's flow-control guard and reports the bytes sent to it.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use http_body::Body;

use super::segments::Segments;
use super::{NextFrame, ProxyBody};
use crate::flow_control::{ByteCharge, RequestGuard};

/// A response body that holds its request guard.
pub(crate) struct GuardedBody {
    pub(super) body: ProxyBody,
    guard: RequestGuard,
    charge: Option<ByteCharge>,
    /// The size of the last chunk, counted as in flight until the connection polls again.
    bytes_in_flight: u64,
}

impl GuardedBody {
    pub(super) fn new(body: ProxyBody, guard: RequestGuard) -> Self {
        let charge = guard.may_be_large().then(|| guard.start_byte_charge()).flatten();
        Self { body, guard, charge, bytes_in_flight: 0 }
    }

    pub(super) fn poll_frame(&mut self, context: &mut Context<'_>) -> Poll<NextFrame> {
        self.set_bytes_in_flight(0);
        let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
        if let Some(Ok(frame)) = &frame {
            let length = frame.data_ref().map_or(0, Segments::len);
            self.set_bytes_in_flight(length as u64);
            if let Some(charge) = &mut self.charge {
                charge.add(length);
            }
        }
        Poll::Ready(frame)
    }

    fn set_bytes_in_flight(&mut self, bytes: u64) {
        self.guard.replace_bytes_in_flight(std::mem::replace(&mut self.bytes_in_flight, bytes), bytes);
    }
}

impl Drop for GuardedBody {
    fn drop(&mut self) {
        self.set_bytes_in_flight(0);
    }
}
