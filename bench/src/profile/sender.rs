//! Sends a profile's requests, and makes the checks that need no knowledge of the objects.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use weir_core::ResourceVersion;

use super::request::{ProfileRequest, Verb};
use crate::check::{Violation, WatchCheck, WatchStart};
use crate::client::{ApiRequest, LoadClient, RequestError, ResponseBody};
use crate::collection::Scope;
use crate::decode::{DecodedItem, DecodedList, EventCache};
use crate::event_stream::EventStream;
use crate::run::{Endpoint, Outcome, ReadError, RunError, Tally};

/// kperf's timeout for a request with its retries.
const TIMEOUT: Duration = Duration::from_secs(60);

/// The state that the requests of a phase share.
pub(super) struct Sender {
    pub(super) endpoint: Endpoint,
    accept: &'static str,
    retries: u32,
    /// The client for writes, if they go to another endpoint.
    writer: Option<LoadClient>,
    /// The sources of the responses, and the rejections that were retried.
    attempts: Mutex<Tally>,
    /// For each consistent read of the profile, the newest object that it has returned.
    newest: Mutex<HashMap<String, ResourceVersion>>,
}

/// A response. A single object is a list of one.
struct Received {
    list: DecodedList,
    outcome: Outcome,
}

impl Sender {
    pub(super) fn new(endpoint: &Endpoint, accept: &'static str, retries: u32) -> Arc<Self> {
        let writer = endpoint.writes.is_some().then(|| endpoint.writing_client());
        let attempts = Mutex::new(Tally::new(Instant::now()));
        Arc::new(Self {
            endpoint: endpoint.clone(),
            accept,
            retries,
            writer,
            attempts,
            newest: Mutex::default(),
        })
    }

    pub(super) fn add_attempts(&self, tally: &mut Tally) {
        let attempts = self.attempts.lock();
        tally.sources = attempts.sources;
        tally.add_failures(&attempts);
    }

    pub(super) async fn send(
        &self,
        client: &LoadClient,
        request: &ProfileRequest,
        since: Instant,
    ) -> Result<Outcome, RunError> {
        let client = self.writer.as_ref().filter(|_| request.is_write()).unwrap_or(client);
        let name = request.draw_name();
        let http = request.http(&name, self.accept);
        let known = self.newest.lock().get(&http.path).copied().unwrap_or_default();
        let Received { list, outcome } =
            match timeout(TIMEOUT, self.receive(client, &http, request, since)).await {
                Ok(Ok(received)) => received,
                Ok(Err(error)) => return error.into_failure(&self.endpoint, &http.path).map(Outcome::Failed),
                Err(_) => return Ok(Outcome::Failed(RequestError::Late(TIMEOUT))),
            };
        check(&list, &request.namespace, &name, known)
            .map_err(|violation| self.endpoint.violation_error(&http.path, violation))?;
        self.endpoint.target.meter.record_objects(&request.resource, list.items.len());
        if !request.is_stale && !request.is_write() {
            self.newest.lock().insert(http.path, list.items.iter().map(|item| item.rv).fold(known, Ord::max));
        }
        Ok(outcome)
    }

    async fn receive(
        &self,
        client: &LoadClient,
        http: &ApiRequest,
        request: &ProfileRequest,
        since: Instant,
    ) -> Result<Received, ReadError> {
        let on_retry = |error: &RequestError| self.attempts.lock().record_retry(error);
        let response = client.send_patiently(http, self.retries, on_retry).await?;
        let verb = &request.verb;
        match verb {
            _ if request.is_write() => self.attempts.lock().sources.writes += 1,
            Verb::Get if !request.is_stale => {
                self.attempts.lock().sources.record_consistent_get(&response.answered_by);
            }
            _ => self.attempts.lock().sources.record(&response.answered_by),
        }
        if let Verb::WatchList = verb {
            return initial_events(response.body, since).await;
        }
        let (body, wire_bytes) = response.body.read_to_end().await?;
        let outcome = Outcome::answered(since, body.len() as u64, wire_bytes);
        if let Verb::List = verb {
            return Ok(Received { list: DecodedList::parse_any(&body)?, outcome });
        }
        let item = DecodedItem::parse_any(&body)?;
        Ok(Received { list: DecodedList { rv: item.rv, next: String::new(), items: vec![item] }, outcome })
    }
}

async fn initial_events(body: ResponseBody, since: Instant) -> Result<Received, ReadError> {
    let mut stream = EventStream::new(body);
    let mut check = WatchCheck::new(Scope::All, WatchStart::Initial);
    let cache = EventCache::default();
    let mut bytes = 0;
    let mut wire_bytes = 0;
    loop {
        let next = stream.next(&cache).await?.ok_or(RequestError::Ended)?;
        bytes += next.bytes;
        wire_bytes += next.wire_bytes;
        check.record(&next.event)?;
        if let Some(list) = check.initial() {
            return Ok(Received { outcome: Outcome::answered(since, bytes, wire_bytes), list: list.clone() });
        }
    }
}

/// An empty `namespace` or `name` matches all. Revisions are checked only if the response has one.
fn check(list: &DecodedList, namespace: &str, name: &str, known: ResourceVersion) -> Result<(), Violation> {
    let at = list.rv;
    let matches = |wanted: &str, got: &str| wanted.is_empty() || wanted == got;
    let mut seen = HashSet::new();
    for DecodedItem { key, rv } in &list.items {
        if !matches(namespace, key.namespace()) || !matches(name, key.name()) {
            return Err(Violation::OutOfScope { key: key.clone() });
        }
        if !seen.insert(key) {
            return Err(Violation::Repeated { key: key.clone() });
        }
        if !at.is_zero() && *rv > at {
            return Err(Violation::Newer { at, key: key.clone(), rv: *rv });
        }
    }
    if !at.is_zero() && at < known { Err(Violation::Stale { at, known }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use weir_core::ObjectKey;

    use super::*;

    #[test]
    fn each_kind_of_wrong_response_is_found() {
        let verdict = |at, copies, namespace, name, known| {
            let item = DecodedItem { key: ObjectKey::new("ns", "a"), rv: ResourceVersion::new(5) };
            let list =
                DecodedList { rv: ResourceVersion::new(at), next: String::new(), items: vec![item; copies] };
            check(&list, namespace, name, ResourceVersion::new(known))
        };
        assert_eq!(verdict(5, 1, "ns", "a", 5), Ok(()));
        assert_eq!(verdict(0, 1, "", "", 9), Ok(()));
        assert!(matches!(verdict(5, 1, "other", "", 0), Err(Violation::OutOfScope { .. })));
        assert!(matches!(verdict(5, 1, "", "b", 0), Err(Violation::OutOfScope { .. })));
        assert!(matches!(verdict(5, 2, "", "", 0), Err(Violation::Repeated { .. })));
        assert!(matches!(verdict(4, 1, "", "", 0), Err(Violation::Newer { .. })));
        assert!(matches!(verdict(5, 1, "", "", 6), Err(Violation::Stale { .. })));
    }
}
