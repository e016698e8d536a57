//! Retries with the timing of client-go.

use std::time::Duration;

use tokio::time::{Instant, sleep};

use super::{ApiRequest, ApiResponse, LoadClient, RequestError};

/// How often client-go obeys `Retry-After` for one request.
pub(crate) const CLIENT_GO_RETRIES: u32 = 10;

const FIRST_BACKOFF: Duration = Duration::from_millis(800);
const MAX_BACKOFF: Duration = Duration::from_secs(30);
const BACKOFF_RESET: Duration = Duration::from_secs(120);

/// A failed request, and the wait that the server asked for.
pub(crate) struct FailedAttempt {
    pub(crate) error: RequestError,
    pub(crate) retry_after: Option<Duration>,
}

/// The waits of an informer between failed requests.
#[derive(Default)]
pub(crate) struct ReflectorBackoff {
    step: Duration,
    last_used: Option<Instant>,
}

impl From<RequestError> for FailedAttempt {
    fn from(error: RequestError) -> Self {
        Self { error, retry_after: None }
    }
}

impl LoadClient {
    /// Sends a request, and obeys `Retry-After` up to `retries` times. `on_retry` gets each rejection that is retried.
    pub(crate) async fn send_patiently(
        &self,
        request: &ApiRequest,
        mut retries: u32,
        on_retry: impl Fn(&RequestError),
    ) -> Result<ApiResponse, RequestError> {
        loop {
            match self.attempt(request).await {
                Err(FailedAttempt { error, retry_after: Some(wait) }) if retries > 0 => {
                    on_retry(&error);
                    retries -= 1;
                    sleep(wait).await;
                }
                result => return result.map_err(|failed| failed.error),
            }
        }
    }
}

impl ReflectorBackoff {
    /// The next wait. `jitter` is from 0 to 1.
    pub(crate) fn next(&mut self, now: Instant, jitter: f64) -> Duration {
        let is_recent = self.last_used.is_some_and(|last| now - last < BACKOFF_RESET);
        self.last_used = Some(now);
        self.step = if is_recent { (self.step * 2).min(MAX_BACKOFF) } else { FIRST_BACKOFF };
        self.step.mul_f64(1.0 + jitter)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backoff_doubles_up_to_its_limit_and_resets_after_a_quiet_time() {
        let mut backoff = ReflectorBackoff::default();
        let now = Instant::now();
        let waits = [(); 8].map(|()| backoff.next(now, 0.0).as_millis());
        assert_eq!(waits, [800, 1_600, 3_200, 6_400, 12_800, 25_600, 30_000, 30_000]);
        assert_eq!(backoff.next(now + BACKOFF_RESET, 1.0).as_millis(), 1_600);
    }
}
