//! Counts the reads of audit logs by user and forecast, in bounded memory.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use super::clients::Accounts;
use super::event::{Event, Forecast};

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
#[derive(Debug, PartialEq, Eq, Hash)]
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
        let stages = self.rows.entry(row).or_default();
        if event.stage == "ResponseStarted" {
            stages.started += 1;
        } else {
            stages.completed += 1;
        }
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

    /// Each row with its number of requests.
    pub(super) fn rows(&self) -> impl Iterator<Item = (&Row, u64)> {
        self.rows.iter().map(|(row, stages)| (row, stages.started.max(stages.completed)))
    }
}
