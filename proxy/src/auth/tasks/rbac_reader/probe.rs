//! Probes the inputs on request, over the connection of their watches. [`Freshness`] says what a probe proves.
//!
//! [`Freshness`]: crate::auth::local::Freshness

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use weir_core::ResourceVersion;
use weir_daemon::internal::Retried;
use weir_upstream::Connection;

use super::{Event, JSON, Lines, RbacReader, ReadError, collection, fetch, get, prefix, watch_path};
use crate::auth::local::rbac::Metadata;
use crate::auth::local::{Input, Probe};

const TIMEOUT: Duration = Duration::from_secs(5);
/// The delay after a failure.
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// After this many failures in a row, the reader moves to the next instance.
const MAX_FAILURES: u32 = 3;
/// Upstream sends a bookmark 2 s before a watch times out, and none for a shorter watch.
const CATCH_UP_SECONDS: u64 = 3;
/// The namespace and name that a probe selects. They need not exist.
const UNUSED_NAME: &str = "weir-probe";

/// A list or an object, of which only the revision matters.
#[derive(Deserialize)]
struct Versioned {
    metadata: Metadata,
}

impl RbacReader {
    /// Sends the probes that the local authorizer asks for, until the connection has to be replaced.
    pub(super) async fn probe_on_request(&self, connection: &Connection) -> Result<Infallible, ReadError> {
        let mut requests = self.local().probe_requests();
        let mut failures = 0;
        loop {
            if failures == 0 {
                // The authorizer holds the sender, so the channel cannot close.
                let _ = requests.changed().await;
            }
            let probe = *requests.borrow_and_update();
            let inputs = self.local().inputs().watched(Instant::now());
            let results =
                join_all(inputs.into_iter().map(|input| self.probe(input, probe, connection))).await;
            let Some(error) = results.into_iter().find_map(Result::err) else {
                failures = 0;
                continue;
            };
            debug!(error = &error as &dyn std::error::Error, "probe for local authorization failed");
            Retried::Authorization.failed("RBAC probes", &error);
            failures += 1;
            if failures == MAX_FAILURES {
                return Err(error);
            }
            sleep(RETRY_DELAY).await;
        }
    }

    async fn probe(&self, input: Input, probe: Probe, connection: &Connection) -> Result<(), ReadError> {
        let applied = || self.local().inputs().freshness(input).applied();
        let record = |revision, sent_at| {
            self.local().inputs_mut().freshness_mut(input).record_probe(revision, sent_at);
        };
        let applied_before = applied();
        let sent_at = Instant::now();
        let body = timeout(TIMEOUT, Box::pin(fetch(connection, &probe_path(input), JSON))).await;
        let revision = revision_of(&body.map_err(|_| ReadError::Timeout)??)?;
        // After a restore of etcd, the index has to be listed again.
        if revision < applied_before {
            return Err(ReadError::Revision);
        }
        record(revision, sent_at);
        let from = applied();
        if probe == Probe::CatchUp && from < revision {
            // After a failure the probe still counts once the input's own watch gets there.
            let last = timeout(TIMEOUT, Box::pin(last_event(input, from, revision, connection))).await;
            if let Ok(Some(last)) = last {
                record(last, sent_at);
            }
        }
        Ok(())
    }
}

/// A list that costs upstream one lookup. Without a namespace it would scan a namespaced resource.
fn probe_path(input: Input) -> String {
    let collection = match input.is_namespaced() {
        true => {
            prefix(input).with_segment("namespaces").with_segment(UNUSED_NAME).with_segment(input.resource())
        }
        false => collection(input),
    };
    collection.with_name_selector(UNUSED_NAME).to_string()
}

/// The revision of the input's last event up to `to`, or `from` if it has had none since. A second watch finds
/// it and applies nothing, so the index has a single writer. `None` if that watch ends before `to`.
async fn last_event(
    input: Input,
    from: ResourceVersion,
    to: ResourceVersion,
    connection: &Connection,
) -> Option<ResourceVersion> {
    let mut lines = Lines::new(get(connection, &watch_path(input, from, CATCH_UP_SECONDS), JSON).await.ok()?);
    let mut last = from;
    loop {
        let line = lines.next().await.ok()??;
        let Event { r#type, object } = serde_json::from_slice(&line).ok()?;
        // The Status of an ERROR event has no revision.
        let revision = revision_of(object.get().as_bytes()).ok()?;
        if r#type != "BOOKMARK" && revision <= to {
            last = revision;
        }
        if revision >= to {
            return Some(last);
        }
    }
}

fn revision_of(json: &[u8]) -> Result<ResourceVersion, ReadError> {
    let Versioned { metadata } = serde_json::from_slice(json)?;
    metadata.revision().ok_or(ReadError::Revision)
}
