//! Counts the reads of audit logs by user and forecast, in bounded memory.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use jiff::Timestamp;
use weir_reads::rules::Reader;

use super::clients::Accounts;
use super::event::{Event, Forecast};
use super::fleets::{self, MAX_LISTS, SmallList};
use super::pollers::{self, EventRead, MAX_READS};

/// The one user as which all kubelets are counted.
pub(super) const KUBELETS: &str = "system:node:*";
/// The user of the reads beyond [`MAX_ROWS`].
pub(super) const OTHERS: &str = "(others)";

/// A row has about 250 bytes, and 2 KiB at most. Further reads are counted without their user and resource.
pub(super) const MAX_ROWS: usize = 100_000;
const MAX_USER_CHARACTERS: usize = 256;
/// The hashes of this many events fill 2^22 slots of 9 bytes, or 36 MiB. A copy of a later event counts again.
pub(super) const MAX_REMEMBERED: usize = 3_500_000;

/// Reads that the report does not tell apart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Row {
    pub(super) user: String,
    pub(super) forecast: Forecast,
}

/// The events of a row by stage. A watch has both stages, unless the policy or an end of the log cuts one off.
/// So the larger count is that of the requests, in any order of lines and for a log of any length.
#[derive(Debug, Default)]
struct Stages {
    started: u64,
    completed: u64,
}

#[derive(Debug, Default)]
pub(super) struct Tally {
    pub(super) events: u64,
    /// The lines, and the items of lists, that are not audit events.
    pub(super) unreadable: u64,
    /// The copies of events, as in exports that overlap. They are not among `events`.
    pub(super) repeated: u64,
    pub(super) has_gke_events: bool,
    pub(super) accounts: Accounts,
    /// The small consistent lists that have no time, or are beyond [`MAX_LISTS`]. They count as passed.
    pub(super) unplaced_lists: u64,
    /// The lists and watches of Events that have no time, or are beyond [`MAX_READS`].
    pub(super) unplaced_event_reads: u64,
    small_lists: Vec<SmallList>,
    event_reads: Vec<EventRead>,
    seen: HashSet<u64>,
    rows: HashMap<Row, Stages>,
}

impl Tally {
    pub(super) fn add(&mut self, event: &Event) {
        if !self.remember(event) {
            self.repeated += 1;
            return;
        }
        self.events += 1;
        self.has_gke_events |= event.is_from_gke;
        self.accounts.add(&event.user);
        // This stage has neither the status nor the impersonated user.
        if event.stage == "RequestReceived" {
            return;
        }
        let Some(forecast) = event.forecast() else { return };
        let user = if event.user.starts_with("system:node:") { KUBELETS } else { event.user.as_str() };
        let mut row = Row { user: user.chars().take(MAX_USER_CHARACTERS).collect(), forecast };
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(&row) {
            row.user = OTHERS.to_owned();
            row.forecast.resource = None;
        }
        if row.forecast.is_event_read() {
            self.add_event_read(event, &row);
        } else if row.forecast.outcome != row.forecast.outcome_if_shared && row.forecast.resource.is_some() {
            self.add_small_list(event, &row);
        }
        let stages = self.rows.entry(row).or_default();
        if event.stage == "ResponseStarted" {
            stages.started += 1;
        } else {
            stages.completed += 1;
        }
    }

    fn add_small_list(&mut self, event: &Event, row: &Row) {
        let received = event.received.parse::<Timestamp>().ok();
        let Some(received) = received.filter(|_| self.small_lists.len() < MAX_LISTS) else {
            self.unplaced_lists += 1;
            return;
        };
        let hasher = self.rows.hasher();
        // weir tells members apart by their credential and address.
        let member = hasher.hash_one((&event.user, &event.user_extra, &event.source_ips));
        self.small_lists.push(SmallList {
            row: hasher.hash_one(row),
            resource: hasher.hash_one(&row.forecast.resource),
            reader: Reader { group: hasher.hash_one(&row.user), member },
            received: received.as_millisecond(),
        });
    }

    fn add_event_read(&mut self, event: &Event, row: &Row) {
        let received = event.received.parse::<Timestamp>().ok();
        let Some(received) = received.filter(|_| self.event_reads.len() < MAX_READS) else {
            self.unplaced_event_reads += 1;
            return;
        };
        let hasher = self.rows.hasher();
        self.event_reads.push(EventRead {
            received: received.as_millisecond(),
            request: hasher.hash_one((&event.id, &event.user, &event.uri)),
            row: hasher.hash_one(row),
            lister: (row.forecast.verb == "list").then(|| hasher.hash_one((&event.user, event.path()))),
        });
    }

    /// Whether the lists and watches of Events would start their mirror.
    pub(super) fn has_demand_for_events(&self) -> bool {
        pollers::is_sustained(&self.event_reads)
    }

    /// Returns false for a copy of an earlier event.
    fn remember(&mut self, event: &Event) -> bool {
        if event.id.is_empty() {
            return true;
        }
        // The ID alone is not enough: a client can choose it, with the header `Audit-ID`.
        let Event { id, received, stage, user, verb, uri, .. } = event;
        let hash = self.seen.hasher().hash_one([id, received, stage, user, verb, uri]);
        if self.seen.len() < MAX_REMEMBERED { self.seen.insert(hash) } else { !self.seen.contains(&hash) }
    }

    /// Like [`Self::rows`], but the lists of fleets and pollers are in rows of their own, with their outcome.
    pub(super) fn rows_with_shared_proofs(&self) -> Vec<(Row, u64)> {
        let mut counts = fleets::count_by_row(&self.small_lists);
        counts.extend(pollers::count_by_row(&self.event_reads));
        let mut rows = Vec::new();
        for (row, reads) in self.rows() {
            let shared = counts.get(&self.rows.hasher().hash_one(row)).map_or(0, |count| reads.min(*count));
            if shared > 0 {
                let mut row = row.clone();
                row.forecast.outcome = row.forecast.outcome_if_shared;
                rows.push((row, shared));
            }
            if reads > shared {
                rows.push((row.clone(), reads - shared));
            }
        }
        rows
    }

    /// Each row with its number of requests.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Row, u64)> {
        self.rows.iter().map(|(row, stages)| (row, stages.started.max(stages.completed)))
    }
}
