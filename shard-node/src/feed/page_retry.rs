//! Retries a page of a list with its continue token, so that a GOAWAY or a 429 does not cost the pages before
//! it.
//!
//! The first page is not retried here: nothing is lost yet, and another instance may serve it sooner.

use std::time::Duration;

use tokio::time::sleep;
use tracing::info;
use weir_core::mirror::MirrorSpec;
use weir_core::release::Release;
use weir_upstream::{Connection, Role};

use super::discovery;
use super::error::{ReadError, with_timeout};
use super::list::ListingError;

/// How often one page is retried before the list fails; client-go has the same limit.
const MAX_RETRIES: u32 = 10;
/// The backoff before reconnecting grows by this much with each retry of a page.
const RECONNECT_BACKOFF: Duration = Duration::from_millis(100);
/// The wait after a 429 without `Retry-After`.
const DEFAULT_RETRY_AFTER: Duration = Duration::from_secs(1);
/// How long a new connection may take to report its release.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(10);

/// The retry state of one list.
#[derive(Debug)]
pub(super) struct PageRetry<'a> {
    original: &'a Connection,
    replacement: Option<Connection>,
    spec: &'a MirrorSpec,
    release: Option<Release>,
    /// Retries of the current page; `None` during the first page.
    retries: Option<u32>,
}

impl<'a> PageRetry<'a> {
    /// With a `release`, a new connection must serve the same one: behind a load balancer it may reach an
    /// upgraded apiserver, which serializes objects differently.
    pub(super) fn new(connection: &'a Connection, spec: &'a MirrorSpec, release: Option<Release>) -> Self {
        Self { original: connection, replacement: None, spec, release, retries: None }
    }

    /// The connection for the next request.
    pub(super) fn connection(&self) -> &Connection {
        self.replacement.as_ref().unwrap_or(self.original)
    }

    /// Passes a response on. After a transient error it waits or reconnects and returns `None`: the caller
    /// then repeats the request.
    pub(super) async fn check<T>(&mut self, result: Result<T, ListingError>) -> Result<Option<T>, ReadError> {
        let error = match result {
            Ok(response) => {
                self.retries = Some(0);
                return Ok(Some(response));
            }
            Err(error) => ReadError::from(error),
        };
        let Some(retries) = self.retries.filter(|retries| *retries < MAX_RETRIES) else { return Err(error) };
        self.retries = Some(retries + 1);
        if error.code() == Some(429) || !error.retry_after().is_zero() {
            sleep(error.retry_after().max(DEFAULT_RETRY_AFTER)).await;
        } else if error.is_connection_closed() || matches!(error, ReadError::List(ListingError::Body(_))) {
            sleep(RECONNECT_BACKOFF * retries).await;
            if !Box::pin(self.reconnect()).await? {
                return Err(error);
            }
        } else {
            return Err(error);
        }
        let error: &dyn std::error::Error = &error;
        info!(resource = %self.spec.id, error, "retrying a list page");
        Ok(None)
    }

    /// Replaces the connection. False if the new one serves another release.
    async fn reconnect(&mut self) -> Result<bool, ReadError> {
        let connection = self.original.instance().connect(Role::Feed).await?;
        if let Some(expected) = self.release {
            match with_timeout(RELEASE_TIMEOUT, discovery::release(&connection, self.spec)).await? {
                Ok(Some(release)) if release != expected => return Ok(false),
                Ok(_) => {}
                // The next attempt fails on the old connection, and reconnects again.
                Err(_) => return Ok(true),
            }
        }
        self.replacement = Some(connection);
        Ok(true)
    }
}
