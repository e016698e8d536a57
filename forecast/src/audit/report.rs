//! Turns a tally into the report of `weir advise`, which is also its JSON output.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use weir_core::GroupResource;
use weir_core::policy::mirrored_on_demand;
use weir_daemon::escape;
use weir_daemon::format::first_of;
use weir_reads::pass::PassReason;
use weir_reads::rules::{
    FLEET_MEMBERS, MAX_DIRECT_OBJECTS, POLLS, REPEATED_LISTS, SUSTAINED_READS, Threshold,
};
use weir_routing::install::is_label;

use super::event::{Outcome, VERBS};
use super::mirrors::Started;
use super::pollers::EventTraffic;
use super::tally::{KUBELETS, MAX_REMEMBERED, MAX_ROWS, OTHERS, Tally};
use super::timeline::MAX_ENTRIES;
use crate::EVENTS_GUIDE;

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Counts {
    pub(super) reads: u64,
    pub(super) served: u64,
    /// The reads that are served if the optional resources are preloaded too.
    pub(super) served_with_preload: u64,
}

#[derive(Debug, Serialize)]
pub(super) struct Client {
    /// The name, escaped for a terminal.
    pub(super) user: String,
    #[serde(flatten)]
    pub(super) counts: Counts,
    /// The command or shell comment on how to route it, or the reason why it should stay direct.
    pub(super) advice: String,
}

/// The clients to move first, and their guide.
#[derive(Debug, Serialize)]
pub(super) struct NextStep {
    pub(super) action: String,
    pub(super) guide: &'static str,
}

/// The chart's values. An empty list is left out, so that the chart's default applies.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Values {
    pub(super) on_demand: OnDemand,
}

#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct OnDemand {
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) resources: BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) extra_resources: BTreeSet<String>,
}

/// The forecast from audit logs. It serializes as the JSON of `weir advise`.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    pub(super) events: u64,
    pub(super) unreadable: u64,
    pub(super) first_unreadable: Option<String>,
    #[serde(flatten)]
    pub(super) total: Counts,
    /// The passed reads, by the reason in `Weir-Answered-By`.
    pub(super) passed: BTreeMap<&'static str, u64>,
    /// The reads of Events, which cost the apiserver most. They are part of the total.
    pub(super) event_reads: Counts,
    /// Only if mirrors would serve reads of Events to a client that may move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) next_step: Option<NextStep>,
    pub(super) route: Vec<Client>,
    pub(super) kubelets: Counts,
    pub(super) direct: Vec<Client>,
    pub(super) values: Values,
    /// Entries for the chart's `preload`. They are not among the values, because Secrets need a decision.
    pub(super) optional_preload: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
    pub(super) assumptions: Vec<String>,
}

impl Counts {
    fn count(&mut self, outcome: Outcome, reads: u64) {
        self.reads += reads;
        if outcome == Outcome::Mirror {
            self.served += reads;
        }
        if !matches!(outcome, Outcome::Passed(_)) {
            self.served_with_preload += reads;
        }
    }
}

impl Report {
    pub(super) fn new(tally: &Tally, first_unreadable: Option<String>) -> Self {
        let rows = tally.rows_with_shared_proofs();
        let started = tally.started_mirrors();
        let has_mirror = |resource: &GroupResource| started.resources.contains(&tally.key_of(resource));
        let served = rows.iter().filter(|(row, _)| row.forecast.outcome == Outcome::Mirror);
        let served = served.filter_map(|(row, _)| row.forecast.resource.clone());
        let mirrored = served.filter(|resource| has_mirror(resource) && !resource.is_events()).collect();
        let mut report = Self {
            events: tally.events,
            unreadable: tally.unreadable,
            first_unreadable,
            values: values(&mirrored),
            warnings: warnings(tally, &started),
            assumptions: assumptions(),
            ..Self::default()
        };
        let mut users: BTreeMap<&str, Counts> = BTreeMap::new();
        let mut event_readers: BTreeMap<&str, Counts> = BTreeMap::new();
        for &(ref row, reads) in &rows {
            let outcome = match (row.forecast.outcome, &row.forecast.resource) {
                (Outcome::Mirror, Some(resource)) if !has_mirror(resource) => {
                    Outcome::Passed(PassReason::Lone)
                }
                (Outcome::NeedsPreload, Some(resource)) => {
                    report.optional_preload.insert(format!("{resource}:protobuf"));
                    Outcome::NeedsPreload
                }
                (outcome, _) => outcome,
            };
            report.count(outcome, reads);
            users.entry(row.user.as_str()).or_default().count(outcome, reads);
            if row.forecast.resource.as_ref().is_some_and(GroupResource::is_events) {
                report.event_reads.count(outcome, reads);
                event_readers.entry(row.user.as_str()).or_default().count(outcome, reads);
            }
        }
        report.next_step = NextStep::for_event_readers(event_readers, tally);
        report.kubelets = users.remove(KUBELETS).unwrap_or_default();
        users.remove(OTHERS);
        for (user, counts) in users {
            report.add_client(user, counts, tally.accounts.advice(user));
        }
        report.route.sort_by_key(|client| Reverse((client.counts.served, client.counts.reads)));
        report.direct.sort_by_key(|client| Reverse(client.counts.reads));
        report
    }

    fn count(&mut self, outcome: Outcome, reads: u64) {
        let reason = match outcome {
            Outcome::Mirror => None,
            Outcome::NeedsPreload => Some(PassReason::NotMirrored),
            Outcome::Passed(reason) => Some(reason),
        };
        if let Some(reason) = reason {
            *self.passed.entry(reason.label()).or_default() += reads;
        }
        self.total.count(outcome, reads);
    }

    fn add_client(&mut self, user: &str, counts: Counts, advice: Result<String, &str>) {
        let (list, advice) = match advice {
            Ok(command) if counts.served_with_preload > 0 => (&mut self.route, command),
            Ok(_) => (&mut self.direct, "mirrors would serve none of its reads".to_owned()),
            Err(reason) => (&mut self.direct, reason.to_owned()),
        };
        list.push(Client { user: escape::line(user).into_owned(), counts, advice });
    }
}

impl NextStep {
    fn for_event_readers(readers: BTreeMap<&str, Counts>, tally: &Tally) -> Option<Self> {
        let mut readers: Vec<_> = readers.into_iter().collect();
        readers.sort_by_key(|(_, counts)| Reverse(counts.served));
        let served = readers.into_iter().filter(|(_, counts)| counts.served > 0).map(|(user, _)| user);
        let (routable, others): (Vec<_>, Vec<_>) =
            served.partition(|user| tally.accounts.advice(user).is_ok());
        // No label routes these, but they can have a kubeconfig for weir.
        let outside: Vec<_> = others.into_iter().filter(|user| !user.starts_with("system:")).collect();
        let (step, users) = match routable.is_empty() {
            false => ("route the workloads that read events", routable),
            true => ("give weir's address to the clients that read events", outside),
        };
        let action = format!("{step}, which run as {}", escape::line(&first_of(&users, 3)));
        (!users.is_empty()).then_some(Self { action, guide: EVENTS_GUIDE })
    }
}

/// Leaves out names that no resource can have, so the others need no quotes in YAML.
fn values(mirrored: &BTreeSet<GroupResource>) -> Values {
    let defaults: BTreeSet<GroupResource> = mirrored_on_demand().collect();
    let mut on_demand = OnDemand::default();
    for resource in mirrored {
        let name = resource.to_string();
        if defaults.contains(resource) {
            on_demand.resources.insert(name);
        } else if resource.group.contains('.') && name.split('.').all(is_label) {
            on_demand.extra_resources.insert(name);
        }
    }
    Values { on_demand }
}

fn assumptions() -> Vec<String> {
    let within = |Threshold { count, period }, what| format!("{count} {what} within {} s", period.as_secs());
    vec![
        "Audit events have no Accept header. Clients are taken to ask for JSON or protobuf, not Tables or YAML.".to_owned(),
        "They have no sizes either. Every read counts as one, although a large list costs far more than a get.".to_owned(),
        format!(
            "Every client uses weir. A mirror is loaded during the whole log if any reads would start it, such as a watch \
             or {}.",
            within(REPEATED_LISTS, "lists")
        ),
        "Gets without a resourceVersion are passed through. In a large cluster a busy mirror serves many of them.".to_owned(),
        format!(
            "Consistent lists with a namespace, a selector or a low limit are passed through, unless a fleet sends them: {}.",
            within(FLEET_MEMBERS, "clients of one user")
        ),
        format!(
            "{} start their mirror. Their consistent lists are served to fleets, and to pollers: {}.",
            within(SUSTAINED_READS, "lists or watches of Events"),
            within(POLLS, "lists of a namespace")
        ),
        format!(
            "The logged writes of Events tell whether a namespace has over {MAX_DIRECT_OBJECTS} Events, and how long a poller \
             would wait. After a long wait that no other list shares, its next lists are passed through."
        ),
        "Groups that are not built in hold custom resources, except the metrics APIs.".to_owned(),
        "The audit policy records all reads. Those that it omits are missing from every share.".to_owned(),
    ]
}

fn warnings(tally: &Tally, started: &Started) -> Vec<String> {
    if tally.rows().next().is_none() {
        let remedy = "The audit policy must record get, list and watch at the stage ResponseComplete.";
        return vec![format!("The log has no reads. {remedy}")];
    }
    let mut warnings = Vec::new();
    for verb in VERBS {
        if !tally.rows().any(|(row, _)| row.forecast.verb == verb) {
            warnings.push(format!("The log has no {verb} requests. The audit policy may omit them."));
        }
    }
    if tally.rows().any(|(row, _)| row.user == OTHERS) {
        let limit = format!("more than {MAX_ROWS} combinations of user, verb and resource");
        warnings.push(format!("The log has {limit}. The further ones count only in the totals."));
    }
    if tally.small_lists.unplaced > 0 {
        warnings.push(format!(
            "Small consistent lists that count as passed because they have no time, or are beyond the first \
             {MAX_ENTRIES}: {}.",
            tally.small_lists.unplaced
        ));
    }
    warnings.extend(event_warnings(&tally.event_traffic));
    if started.unknown > 0 {
        warnings.push(format!(
            "Resources that may lack a mirror only because their reads have no time, or are beyond the first \
             {MAX_ENTRIES}: {}.",
            started.unknown
        ));
    }
    if tally.repeated > 0 {
        warnings.push(format!("Copies of events, which are not counted: {}.", tally.repeated));
    }
    if tally.events > MAX_REMEMBERED as u64 {
        warnings.push(format!("Copies are recognized only for the first {MAX_REMEMBERED} events."));
    }
    if tally.has_gke_events {
        warnings.push(
            "GKE logs no query, no HTTP status and no duration. All gets count as passed. A user's lists of Events count as \
             concurrent only if their times are equal, so mirrors may serve far more of a job runner's lists."
                .to_owned(),
        );
    }
    warnings
}

fn event_warnings(traffic: &EventTraffic) -> Vec<String> {
    let mut warnings = Vec::new();
    if traffic.lacks_writes() {
        warnings.push(
            "The log has no writes of Events, so it cannot tell which consistent lists of Events mirrors would serve. A job \
             runner may look unserved. The audit policy must record create, update and patch of Events."
                .to_owned(),
        );
    }
    let unplaced = traffic.lists.unplaced + traffic.writes.unplaced;
    if unplaced > 0 {
        warnings.push(format!(
            "Lists of Events may count as passed because of reads or writes of Events that have no time, or are beyond \
             the first {MAX_ENTRIES}. Such log entries: {unplaced}."
        ));
    }
    warnings
}
