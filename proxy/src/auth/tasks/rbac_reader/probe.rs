//! Probes the inputs on request, over the connection of their watches. [`Freshness`] says what a probe proves.
//!
//! [`Freshness`]: crate::auth::local::Freshness

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use http::StatusCode;
use serde::Deserialize;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use weir_core::{ResourceVersion, Status};
use weir_daemon::Retried;
use weir_upstream::Connection;

use super::watch::{Event, Lines};
use super::{JSON, RbacReader, ReadError, collection, fetch, prefix};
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

/// The Status of an ERROR event.
#[derive(Deserialize)]
struct Failure {
    code: u16,
    #[serde(default)]
    message: String,
}

/// The result of a catch-up.
enum CaughtUp {
    /// The revision of the input's last event up to the probe, or the catch-up's start if there was none.
    LastEvent(ResourceVersion),
    /// Upstream no longer has the events after the start.
    Expired,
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
                Retried::Authorization.succeeded("RBAC probes");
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

    pub(super) async fn probe(
        &self,
        input: Input,
        probe: Probe,
        connection: &Connection,
    ) -> Result<(), ReadError> {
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
        let silence = self.silences.of(input);
        silence.send_modify(|silence| silence.on_probe(revision, Instant::now()));
        let from = applied();
        if probe == Probe::Plain || from >= revision {
            return Ok(());
        }
        match timeout(TIMEOUT, Box::pin(catch_up(input, from, revision, connection))).await {
            Ok(Some(CaughtUp::LastEvent(last))) => {
                record(last, sent_at);
                silence.send_modify(|silence| silence.on_catch_up_event(last, Instant::now()));
            }
            Ok(Some(CaughtUp::Expired)) => {
                silence.send_modify(|silence| silence.on_catch_up_expired(Instant::now()));
            }
            // The probe still counts once the input's own watch gets there.
            Ok(None) | Err(_) => {}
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

/// Looks for the input's events in `(from, to]` with a second watch. It applies nothing, so the index has a single
/// writer. `None` if that watch fails or ends before `to`.
async fn catch_up(
    input: Input,
    from: ResourceVersion,
    to: ResourceVersion,
    connection: &Connection,
) -> Option<CaughtUp> {
    let mut lines = match Lines::open(connection, input, from, CATCH_UP_SECONDS).await {
        Err(ReadError::Status(StatusCode::GONE)) => return Some(CaughtUp::Expired),
        lines => lines.ok()?,
    };
    let mut last = from;
    loop {
        let line = lines.next().await.ok()??;
        let Event { r#type, object } = serde_json::from_slice(&line).ok()?;
        if r#type == "ERROR" {
            let Failure { code, message } = serde_json::from_str(object.get()).ok()?;
            // A 410 from etcd shows that there is no watch cache, whose bookmarks the input's watch could have missed.
            let is_from_etcd = message == Status::watch_compacted().message;
            return (code == StatusCode::GONE.as_u16() && !is_from_etcd).then_some(CaughtUp::Expired);
        }
        let revision = revision_of(object.get().as_bytes()).ok()?;
        if r#type != "BOOKMARK" && revision <= to {
            last = revision;
        }
        if revision >= to {
            return Some(CaughtUp::LastEvent(last));
        }
    }
}

fn revision_of(json: &[u8]) -> Result<ResourceVersion, ReadError> {
    let Versioned { metadata } = serde_json::from_slice(json)?;
    metadata.revision().ok_or(ReadError::Revision)
}
