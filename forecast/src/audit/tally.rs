//! Counts the reads of audit logs by user and forecast, in bounded memory.

use std::collections::{HashMap, HashSet};
use std::hash::BuildHasher;

use weir_core::GroupResource;
use weir_reads::rules::{Demand, KUBELET_PREFIX, Reader};

use super::clients::Accounts;
use super::event::{Event, Forecast, Outcome};
use super::fleets::{self, SmallList};
use super::mirrors::{DemandingRead, Mirrors, Started};
use super::pollers::{EventList, EventTraffic};
use super::timeline::Timeline;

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

impl Row {
    pub(super) fn reads_events(&self) -> bool {
        self.forecast.resource.as_ref().is_some_and(GroupResource::is_events)
    }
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
    pub(super) small_lists: Timeline<SmallList>,
    pub(super) event_traffic: EventTraffic,
    mirrors: Mirrors,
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
        if let Some(namespace) = event.namespace_of_written_event() {
            self.event_traffic.add_write(event, &namespace);
        }
        let Some(forecast) = event.forecast() else { return };
        let user = if event.user.starts_with(KUBELET_PREFIX) { KUBELETS } else { event.user.as_str() };
        let mut row = Row { user: user.chars().take(MAX_USER_CHARACTERS).collect(), forecast };
        if self.rows.len() >= MAX_ROWS && !self.rows.contains_key(&row) {
            row.user = OTHERS.to_owned();
            row.forecast.resource = None;
        }
        if let Some(resource) = &row.forecast.resource {
            self.keep_demand(event, &row.forecast, resource);
            self.keep_list(event, &row, resource);
        }
        let stages = self.rows.entry(row).or_default();
        if event.stage == "ResponseStarted" {
            stages.started += 1;
        } else {
            stages.completed += 1;
        }
    }

    /// Keeps a read that counts towards starting its mirror.
    fn keep_demand(&mut self, event: &Event, forecast: &Forecast, resource: &GroupResource) {
        let key = self.key_of(resource);
        if forecast.outcome_if_shared != Outcome::Mirror || !self.mirrors.is_undecided(key) {
            return;
        }
        let demand = event.read().and_then(|read| match forecast.verb {
            _ if resource.is_events() => Demand::of_events(&read, event.user_agent.as_bytes()),
            // The URI that is rebuilt from an entry of GKE has the form of a watch.
            "list" if event.is_from_gke => Some(Demand::of_list(&read)),
            _ => Demand::of(&read),
        });
        let Some(demand) = demand else { return };
        let watch = self.watch_of(event);
        let client = self.client_of(event);
        self.mirrors.add(key, &event.received, DemandingRead { demand, client, watch });
    }

    /// Keeps a list, or the initial list of a watch of Events, that may share a proof, or that shows its user to be a poller.
    fn keep_list(&mut self, event: &Event, row: &Row, resource: &GroupResource) {
        let Forecast { verb, outcome, outcome_if_shared, .. } = row.forecast;
        let is_event_list = resource.is_events() && verb != "get" && outcome_if_shared == Outcome::Mirror;
        if !is_event_list && outcome == outcome_if_shared {
            return;
        }
        let key = self.key_of(resource);
        let reader = Reader { group: self.rows.hasher().hash_one(&row.user), member: self.client_of(event) };
        let row = self.rows.hasher().hash_one(row);
        let watch = self.watch_of(event);
        if !is_event_list {
            self.small_lists.add(key, &event.received, SmallList { row, reader });
        } else if let Some(list) = EventList::new(event, row, reader, watch) {
            self.event_traffic.lists.add(key, &event.received, list);
        }
    }

    /// A hash that is equal for the two stages of a watch. `None` for another verb.
    fn watch_of(&self, event: &Event) -> Option<u64> {
        (event.verb == "watch").then(|| self.rows.hasher().hash_one((&event.id, &event.user, &event.uri)))
    }

    /// weir tells clients apart by their credential and address.
    fn client_of(&self, event: &Event) -> u64 {
        self.rows.hasher().hash_one((&event.user, &event.user_extra, &event.source_ips))
    }

    /// The hash that stands for a resource in a replay.
    pub(super) fn key_of(&self, resource: &GroupResource) -> u64 {
        self.rows.hasher().hash_one(resource)
    }

    /// The mirrors that the reads would start.
    pub(super) fn started_mirrors(&self) -> Started {
        self.mirrors.replay()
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
        counts.extend(self.event_traffic.count_by_row());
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
