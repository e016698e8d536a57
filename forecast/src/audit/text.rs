//! The report of `weir advise` as text.

use std::cmp::Reverse;

use weir_daemon::format::{align, percent};
use weir_reads::pass::PassReason;

use super::report::{Client, Counts, Report};
use super::tally::KUBELETS;

/// The rows of a table of clients. JSON has all.
const SHOWN_CLIENTS: usize = 20;

const EXPLANATIONS: [(PassReason, &str); 8] = [
    (
        PassReason::Freshness,
        "gets without a resourceVersion, and small consistent lists of no fleet or poller",
    ),
    (PassReason::NotMirrored, "Secrets, leases, gets of Events, metrics, and resources that do not exist"),
    (PassReason::Lone, "resources that nobody watches or lists often, and rare reads of Events"),
    (PassReason::NoPermit, "denied, anonymous or impersonated"),
    (PassReason::NotFound, "gets of objects that do not exist"),
    (PassReason::TooOld, "compacted resourceVersions"),
    (PassReason::Options, "unknown parameters, very long paths or field selectors"),
    (PassReason::NotARead, "invalid URIs"),
];

/// The report for a person.
pub fn render(report: &Report) -> String {
    let mut lines =
        vec![format!("Audit events: {}. Reads of objects: {}.", report.events, report.total.reads)];
    if let Some(first) = &report.first_unreadable {
        lines.push(format!("Unreadable lines or items: {}, the first at {first}.", report.unreadable));
    }
    lines.extend_from_slice(&report.warnings);
    if report.total.reads == 0 {
        return align(&lines);
    }
    add_shares(&mut lines, report);
    add_event_reads(&mut lines, report);
    let title =
        "Route these workloads first, and restart their pods. A namespace's label applies to all its pods:";
    add_clients(&mut lines, title, "COMMAND", &report.route);
    if report.kubelets.reads > 0 {
        let advice = "through the forwarder on each node; see docs/guides/kubelets.md".to_owned();
        let kubelets = Client { user: KUBELETS.into(), counts: report.kubelets, advice };
        add_clients(&mut lines, "Kubelets are moved by their kubeconfig:", "HOW", &[kubelets]);
    }
    add_clients(
        &mut lines,
        "The log cannot tell whether these workloads would gain:",
        "TO TRY IT",
        &report.unknown,
    );
    add_clients(&mut lines, "These clients should stay direct:", "WHY", &report.direct);
    add_values(&mut lines, report);
    lines.push("\nAssumptions:".to_owned());
    lines.extend(report.assumptions.iter().map(|assumption| format!("  {assumption}")));
    align(&lines)
}

fn add_shares(lines: &mut Vec<String>, report: &Report) {
    let Counts { reads, served, served_with_preload, .. } = report.total;
    lines.push(format!("\nMirrors would serve {} of the reads.", percent(served, reads)));
    if served_with_preload > served {
        let share = percent(served_with_preload, reads);
        lines.push(format!("With the optional preload in the chart values below, they would serve {share}."));
    }
    let mut passed: Vec<(&str, u64)> =
        report.passed.iter().map(|(reason, count)| (*reason, *count)).collect();
    passed.sort_by_key(|&(_, count)| Reverse(count));
    if !passed.is_empty() {
        lines.push("\n  PASSED\tREADS\tSHARE\tWHICH".to_owned());
    }
    for (reason, count) in passed {
        let known = EXPLANATIONS.into_iter().find(|(known, _)| known.label() == reason);
        let explanation = known.map_or("", |(_, explanation)| explanation);
        lines.push(format!("  {reason}\t{count}\t{}\t{explanation}", percent(count, reads)));
    }
}

fn add_event_reads(lines: &mut Vec<String>, report: &Report) {
    let Counts { reads, served, .. } = report.event_reads;
    if served > 0 {
        lines.push(format!(
            "\nReads of Events: {reads}, of which mirrors would serve {}. Unless the apiserver caches Events, \
             each list reads a whole namespace from etcd.",
            percent(served, reads)
        ));
    }
    if let Some(step) = &report.next_step {
        lines.push(format!("Next step: {}; see {}.", step.action, step.guide));
    }
}

fn add_clients(lines: &mut Vec<String>, title: &str, last_column: &str, clients: &[Client]) {
    if clients.is_empty() {
        return;
    }
    lines.push(format!("\n{title}"));
    lines.push(format!("  USER\tREADS\tSERVED\tWITH PRELOAD\t{last_column}"));
    for Client { user, counts, advice } in clients.iter().take(SHOWN_CLIENTS) {
        let served = percent(counts.served, counts.reads);
        let with_preload = percent(counts.served_with_preload, counts.reads);
        lines.push(format!("  {user}\t{}\t{served}\t{with_preload}\t{advice}", counts.reads));
    }
    if clients.len() > SHOWN_CLIENTS {
        lines.push(format!("  and {} more, which --output json lists", clients.len() - SHOWN_CLIENTS));
    }
}

fn add_values(lines: &mut Vec<String>, report: &Report) {
    let on_demand = &report.values.on_demand;
    let mut yaml = Vec::new();
    for (key, names) in [("resources", &on_demand.resources), ("extraResources", &on_demand.extra_resources)]
    {
        if !names.is_empty() {
            yaml.push(format!("    {key}:"));
            yaml.extend(names.iter().map(|name| format!("      - {name}")));
        }
    }
    if !yaml.is_empty() {
        yaml.insert(0, "  onDemand:".to_owned());
    }
    if !report.optional_preload.is_empty() {
        let names: Vec<&str> = report.optional_preload.iter().map(String::as_str).collect();
        yaml.push(
            "  # Optional. weir then holds every object of these resources, in all namespaces.".to_owned(),
        );
        yaml.push(format!("  # preload: {names:?}"));
    }
    if !yaml.is_empty() {
        lines.push("\nChart values for the resources seen:".to_owned());
        lines.append(&mut yaml);
    }
}
