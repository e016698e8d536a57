//! The timer of HTTP/2 keepalive pings. It fires in [buckets](crate::buckets), so idle connections are pinged
//! together.

use std::pin::Pin;
use std::time::{Duration, Instant};

use hyper::rt::{Sleep, Timer};
use hyper_util::rt::TokioTimer;

use crate::buckets::round_down;

/// A [`TokioTimer`] whose distant deadlines are up to a second early.
#[derive(Debug, Default)]
pub(super) struct PingTimer(TokioTimer);

impl Timer for PingTimer {
    fn sleep(&self, duration: Duration) -> Pin<Box<dyn Sleep>> {
        self.sleep_until(self.now() + duration)
    }

    fn sleep_until(&self, deadline: Instant) -> Pin<Box<dyn Sleep>> {
        self.0.sleep_until(round_down(deadline.into()).into())
    }

    fn reset(&self, sleep: &mut Pin<Box<dyn Sleep>>, deadline: Instant) {
        self.0.reset(sleep, round_down(deadline.into()).into());
    }

    fn now(&self) -> Instant {
        self.0.now()
    }
}
