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

use super::event::Outcome;
use super::mirrors::Started;
use super::omissions::Omissions;
use super::tally::{KUBELETS, MAX_REMEMBERED, MAX_ROWS, OTHERS, Row, Tally};
use super::timeline::MAX_ENTRIES;
use crate::{EVENTS_CACHE_REMEDY, EVENTS_GUIDE};

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Counts {
    pub(super) reads: u64,
    pub(super) served: u64,
    /// The reads that are served if the optional resources are preloaded too.
    pub(super) served_with_preload: u64,
    /// The reads that count as passed only because the log lacks the facts to tell.
    pub(super) unknown_reads: u64,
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
    /// The workloads that could be routed, but of which the log cannot tell whether they would gain.
    pub(super) unknown: Vec<Client>,
    pub(super) values: Values,
    /// Entries for the chart's `preload`. They are not among the values, because Secrets need a decision.
    pub(super) optional_preload: BTreeSet<String>,
    pub(super) warnings: Vec<String>,
    pub(super) assumptions: Vec<String>,
}

/// The reads of a row, and their outcome once it is known which mirrors start.
#[derive(Clone, Copy)]
struct Reads {
    outcome: Outcome,
    count: u64,
    is_unknown: bool,
}

impl Reads {
    fn new(row: &Row, count: u64, has_mirror: bool, tally: &Tally) -> Self {
        let outcome = match row.forecast.outcome {
            Outcome::Mirror if !has_mirror => Outcome::Passed(PassReason::Lone),
            outcome => outcome,
        };
        let depends_on_size = has_mirror && row.reads_events() && outcome != row.forecast.outcome_if_shared;
        Self { outcome, count, is_unknown: depends_on_size && !tally.event_traffic.tells_sizes() }
    }
}

impl Counts {
    fn count(&mut self, Reads { outcome, count: reads, is_unknown }: Reads) {
        self.reads += reads;
        if is_unknown {
            self.unknown_reads += reads;
        }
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
        let omissions = Omissions::of(tally);
        let mut report = Self {
            events: tally.events,
            unreadable: tally.unreadable,
            first_unreadable,
            values: values(&mirrored),
            warnings: warnings(tally, &started, &omissions),
            assumptions: assumptions(),
            ..Self::default()
        };
        let mut users: BTreeMap<&str, Counts> = BTreeMap::new();
        let mut event_readers: BTreeMap<&str, Counts> = BTreeMap::new();
        for (row, count) in &rows {
            let resource = row.forecast.resource.as_ref();
            let reads = Reads::new(row, *count, resource.is_none_or(has_mirror), tally);
            if let (Outcome::NeedsPreload, Some(resource)) = (reads.outcome, resource) {
                report.optional_preload.insert(format!("{resource}:protobuf"));
            }
            report.count(reads);
            users.entry(row.user.as_str()).or_default().count(reads);
            if row.reads_events() {
                report.event_reads.count(reads);
                event_readers.entry(row.user.as_str()).or_default().count(reads);
            }
        }
        report.next_step = NextStep::for_event_readers(event_readers, tally);
        report.kubelets = users.remove(KUBELETS).unwrap_or_default();
        users.remove(OTHERS);
        for (user, counts) in users {
            report.add_client(user, counts, tally.accounts.advice(user), &omissions);
        }
        report.route.sort_by_key(|client| Reverse((client.counts.served, client.counts.reads)));
        report.direct.sort_by_key(|client| Reverse(client.counts.reads));
        report.unknown.sort_by_key(|client| Reverse((client.counts.unknown_reads, client.counts.reads)));
        report.warnings.extend(size_warning(report.total.unknown_reads));
        report
    }

    fn count(&mut self, reads: Reads) {
        let reason = match reads.outcome {
            Outcome::Mirror => None,
            Outcome::NeedsPreload => Some(PassReason::NotMirrored),
            Outcome::Passed(reason) => Some(reason),
        };
        if let Some(reason) = reason {
            *self.passed.entry(reason.label()).or_default() += reads.count;
        }
        self.total.count(reads);
    }

    fn add_client(
        &mut self,
        user: &str,
        counts: Counts,
        advice: Result<String, &str>,
        omissions: &Omissions,
    ) {
        let (list, advice) = match advice {
            Ok(command) if counts.served_with_preload > 0 => (&mut self.route, command),
            Ok(command) if counts.unknown_reads > 0 || omissions.may_hide_served_reads() => {
                (&mut self.unknown, command)
            }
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
        let names = first_of(&users, 3);
        let action =
            format!("{EVENTS_CACHE_REMEDY}; otherwise {step}, which run as {}", escape::line(&names));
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
        "Reads that the audit policy omits are unknown, and are missing from every share.".to_owned(),
    ]
}

fn warnings(tally: &Tally, started: &Started, omissions: &Omissions) -> Vec<String> {
    if tally.rows().next().is_none() {
        let remedy = "The audit policy must record get, list and watch at the stage ResponseComplete.";
        return vec![format!("The log has no reads. {remedy}")];
    }
    let mut warnings = omissions.warnings();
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
    warnings.extend(unplaced_events_warning(tally));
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

fn unplaced_events_warning(tally: &Tally) -> Option<String> {
    let unplaced = tally.event_traffic.lists.unplaced + tally.event_traffic.writes.unplaced;
    (unplaced > 0).then(|| {
        format!(
            "Lists of Events may count as passed because of reads or writes of Events that have no time, or are beyond \
             the first {MAX_ENTRIES}. Such log entries: {unplaced}."
        )
    })
}

fn size_warning(unknown_reads: u64) -> Option<String> {
    (unknown_reads > 0).then(|| {
        format!(
            "The log has no writes of Events that tell the size of a namespace. Mirrors serve a job runner's consistent \
             lists only in a namespace with over {MAX_DIRECT_OBJECTS} Events. Lists that count as passed, but may be \
             served: {unknown_reads}. Let the audit policy record create, update and patch of Events, or use \
             `weir advise --from-cluster`."
        )
    })
}
