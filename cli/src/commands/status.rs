//! `weir status`: prints the work, mirrors, shards and requests of a running weir.

use std::collections::BTreeMap;

use clap::Args;
use weir_daemon::Lifecycle;

use crate::error::CliError;
use crate::installation::ReportArguments;
use crate::output::{self, OutputFormat, bytes, percent};
use crate::report::status::{Cause, Passed, StatusReport, Work};
use crate::report::sum;
use crate::report::text::Text;

const EXAMPLES: &str = "\
Examples:
  # Show the weir that was started with --admin 127.0.0.1:9090, or else the one in the current context's cluster.
  weir status

  # Add up the pods of the release in the namespace weir.
  weir status --namespace weir

  # Print the mirrors that are not ready.
  weir status --admin localhost:9091 -o json | jq '.mirrors[] | select(.state != \"ready\")'
";

/// The most resources that are named for one cause. The page has the same limit.
const MAX_RESOURCES: usize = 5;

/// Arguments of `weir status`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct StatusArguments {
    #[command(flatten)]
    report: ReportArguments,
}

/// Prints the report once.
pub(crate) async fn status(arguments: &StatusArguments) -> Result<(), CliError> {
    let lifecycle = Lifecycle::new();
    let report: StatusReport = Box::pin(arguments.report.installation(&lifecycle)).await?.report().await?;
    let text = match arguments.report.output {
        OutputFormat::Text => render(&report),
        OutputFormat::Json => output::json(&report),
    };
    output::print(&text).map(drop)
}

fn render(report: &StatusReport) -> String {
    let StatusReport { version, role, .. } = report;
    let readiness = match report.ready {
        true => "ready".to_owned(),
        false => format!("not ready (failing: {})", join(&report.failing_checks)),
    };
    let uptime = output::duration(report.uptime_seconds);
    let mut lines = vec![format!("weir {version} ({role}), {readiness}, up {uptime}")];
    lines.extend(sum::describe(&report.pods));
    let sections = [
        ("Work, in objects and watch events", work(report)),
        ("Requests", requests(report)),
        ("Apiservers", apiservers(report)),
        ("Mirrors", mirrors(report)),
        ("Shards", shards(report)),
        ("Shard nodes", nodes(report)),
        ("Retries", retries(report)),
        ("Reads", reads(report)),
        ("Passed through", passed(report)),
        ("Local authorization", local_authorization(report)),
    ];
    for (heading, rows) in sections.into_iter().filter(|(_, rows)| !rows.is_empty()) {
        lines.extend([String::new(), heading.to_owned()]);
        lines.extend(rows.iter().map(|row| format!("  {row}")));
    }
    output::align(&lines)
}

fn work(report: &StatusReport) -> Vec<String> {
    if report.work.is_empty() {
        return Vec::new();
    }
    let mut total = Work::default();
    report.work.iter().for_each(|row| total.add(row));
    let has_scans = |work: &Work| work.not_scanned > 0 || work.scanned_upstream > 0;
    let mut lines = Vec::new();
    let mut header = "RESOURCE\tSENT\tREAD UPSTREAM".to_owned();
    if has_scans(&total) {
        lines.push(format!(
            "etcd did not have to scan {} Events, and scanned {} for weir.",
            total.not_scanned, total.scanned_upstream
        ));
        header += "\tNOT SCANNED\tSCANNED FOR WEIR";
    }
    lines.push(format!(
        "Mirrors sent {}, and weir read {} from the apiserver.",
        total.sent, total.read_upstream
    ));
    if report.role.as_str() == "proxy" && report.pods.is_empty() {
        lines.push(
            "The reads of the shard nodes are missing. With --kubeconfig, all pods are added up.".to_owned(),
        );
    }
    let rows = report.work.iter().map(|row| {
        let scans = match (has_scans(row), has_scans(&total)) {
            (true, _) => format!("\t{}\t{}", row.not_scanned, row.scanned_upstream),
            (false, true) => "\t-\t-".to_owned(),
            (false, false) => String::new(),
        };
        format!("{}\t{}\t{}{scans}", row.resource, row.sent, row.read_upstream)
    });
    lines.extend(table(&header, rows));
    lines
}

fn requests(report: &StatusReport) -> Vec<String> {
    let own = report.own_requests.iter().fold(0_u64, |sum, own| sum.saturating_add(own.requests));
    let purposes: Vec<_> =
        report.own_requests.iter().map(|own| format!("{} {}", own.purpose, own.requests)).collect();
    let own = format!("weir's own\t{own}\t{}", purposes.join(", "));
    let Some(requests) = report.requests else { return vec![own] };
    let listed = requests.listed_upstream;
    let served = requests.hits.saturating_sub(listed);
    let mut rows = vec![
        format!("from clients\t{}\t{} of them reads", requests.total, requests.reads),
        format!("served by mirrors\t{served}\thit ratio {}", percent(served, requests.reads)),
    ];
    if listed > 0 {
        rows.push(format!("listed upstream\t{listed}\twatches whose initial events came from the apiserver"));
    }
    rows.push(format!("passed through\t{}\tto the apiserver, writes included", requests.passed));
    rows.extend(report.failed_requests.as_ref().map(failed));
    rows.push(own);
    rows
}

fn failed(by_code: &BTreeMap<Text, u64>) -> String {
    let total = by_code.values().copied().fold(0, u64::saturating_add);
    let codes: Vec<_> =
        by_code.iter().map(|(code, requests)| format!("{requests} with status {code}")).collect();
    let codes = if codes.is_empty() { "with a status of 400 or more".to_owned() } else { codes.join(", ") };
    format!("failed\t{total}\t{codes}")
}

fn mirrors(report: &StatusReport) -> Vec<String> {
    if report.mirrors.is_empty() {
        return vec!["None. A watch, a repeated list or --mirror starts one.".to_owned()];
    }
    let rows = report.mirrors.iter().map(|mirror| {
        let contact = or_dash(mirror.seconds_since_contact.map(|seconds| format!("{seconds:.1}s ago")));
        let size = size(mirror.objects, mirror.bytes.or(mirror.encoded_bytes));
        format!(
            "{}\t{}\t{}\t{}\t{size}\t{contact}",
            mirror.resource, mirror.version, mirror.encoding, mirror.state
        )
    });
    let mut lines = table("RESOURCE\tVERSION\tENCODING\tSTATE\tOBJECTS\tSIZE\tCONTACT", rows);
    let replicas = report.local_replicas.iter().map(|replica| {
        format!("{} {} {} ({})", replica.resource, replica.version, replica.encoding, bytes(replica.bytes))
    });
    let replicas: Vec<_> = replicas.collect();
    if !replicas.is_empty() {
        lines.push(format!("Local replicas: {}", replicas.join(", ")));
    }
    lines
}

fn shards(report: &StatusReport) -> Vec<String> {
    let rows = report.shards.iter().map(|shard| {
        let nodes = or_dash((!shard.nodes.is_empty()).then(|| join(&shard.nodes)));
        format!(
            "{}/{}\t{}\t{}\t{nodes}",
            shard.index,
            shard.count,
            shard.state,
            size(shard.objects, shard.bytes.or(shard.encoded_bytes))
        )
    });
    let mut lines = table("SHARD\tSTATE\tOBJECTS\tSIZE\tNODES", rows);
    if !report.unreachable_nodes.is_empty() {
        lines.push(format!("Unreachable nodes: {}", join(&report.unreachable_nodes)));
    }
    lines
}

fn nodes(report: &StatusReport) -> Vec<String> {
    let rows = report.nodes.iter().map(|node| {
        let age = output::duration(node.seconds_since_connect);
        format!("{}\t{age} ago\t{}", node.address, node.reconnects)
    });
    table("ADDRESS\tCONNECTED\tRECONNECTS", rows)
}

fn apiservers(report: &StatusReport) -> Vec<String> {
    table("ADDRESS\tSTATE", report.apiservers.iter().map(|row| format!("{}\t{}", row.address, row.state)))
}

fn retries(report: &StatusReport) -> Vec<String> {
    let rows = report.retries.iter().map(|row| {
        let [lasted, since] = [row.seconds, row.seconds_since_failure].map(output::duration);
        let recovered = if row.recovered { ", and recovered" } else { "" };
        format!("{}\t{}\t{}\t{lasted}\t{since} ago{recovered}", row.operation, row.subject, row.failures)
    });
    table("OPERATION\tSUBJECT\tFAILURES\tOVER\tLAST", rows)
}

fn reads(report: &StatusReport) -> Vec<String> {
    let rows = report.resources.iter().map(|row| {
        let reasons: Vec<_> =
            row.passed_because.iter().map(|count| format!("{} {}", count.reason, count.requests)).collect();
        let reasons = or_dash((!reasons.is_empty()).then(|| reasons.join(", ")));
        format!(
            "{}\t{}\t{}\t{}\t{}\t{reasons}",
            row.resource,
            row.reads,
            percent(row.hits.saturating_sub(row.listed_upstream), row.reads),
            row.listed_upstream,
            row.passed
        )
    });
    table("RESOURCE\tREADS\tHIT RATIO\tLISTED UPSTREAM\tPASSED\tREASONS", rows)
}

fn passed(report: &StatusReport) -> Vec<String> {
    let mut rows = Vec::new();
    for Passed { reason, causes, .. } in &report.passed {
        for Cause { requests, explanation, remedy, resources } in causes {
            rows.push(format!("{reason}\t{requests}\t{explanation}"));
            if !resources.is_empty() {
                let resources: Vec<_> = resources.iter().map(Text::as_str).collect();
                rows.push(format!("\t\tResources: {}", output::first_of(&resources, MAX_RESOURCES)));
            }
            rows.extend(remedy.iter().map(|remedy| format!("\t\tRemedy: {remedy}")));
        }
    }
    table("REASON\tREQUESTS\tEXPLANATION", rows.into_iter())
}

fn local_authorization(report: &StatusReport) -> Vec<String> {
    let Some(local) = &report.local_authorization else { return Vec::new() };
    let state = match local.enabled {
        true => format!("On for {}: {}.", local.authorizers, local.reason),
        false => format!("Off, so each read costs an access review: {}.", local.reason),
    };
    [state].into_iter().chain(local.remedy.iter().map(|remedy| format!("Remedy: {remedy}."))).collect()
}

/// The rows under their header, or nothing if there are none.
fn table(header: &str, rows: impl ExactSizeIterator<Item = String>) -> Vec<String> {
    let header = (rows.len() > 0).then(|| header.to_owned());
    header.into_iter().chain(rows).collect()
}

/// The columns OBJECTS and SIZE.
fn size(objects: Option<u64>, size: Option<u64>) -> String {
    format!("{}\t{}", or_dash(objects.map(|objects| objects.to_string())), or_dash(size.map(bytes)))
}

fn or_dash(text: Option<String>) -> String {
    text.unwrap_or_else(|| "-".to_owned())
}

fn join(texts: &[Text]) -> String {
    texts.iter().map(Text::as_str).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn report_of_a_proxy() -> Value {
        json!({
            "version": "1.2.3", "role": "proxy", "ready": false, "failingChecks": ["not draining"],
            "uptimeSeconds": 125, "apiservers": [], "nodes": [], "certificates": {}, "mirrorFlag": [],
            "work": [
                {"resource": "events", "sent": 70, "notScanned": 48_000, "readUpstream": 25, "scannedUpstream": 20},
                {"resource": "pods", "sent": 900, "notScanned": 0, "readUpstream": 6, "scannedUpstream": 0},
            ],
            "requests": {"total": 12, "reads": 8, "hits": 6, "listedUpstream": 0, "passed": 6, "saved": -1},
            "ownRequests": [{"purpose": "review", "requests": 5}, {"purpose": "health", "requests": 2}],
            "mirrors": [
                {"resource": "pods", "version": "v1", "encoding": "json", "state": "stale", "secondsSinceContact": 14.0},
            ],
            "localReplicas": [{"resource": "pods", "version": "v1", "encoding": "json", "bytes": 900}],
            "shards": [
                {"index": 0, "count": 2, "state": "available", "nodes": ["a:1", "b:1"]},
                {"index": 1, "count": 2, "state": "unavailable", "nodes": []},
            ],
            "unreachableNodes": ["c:1"],
            "retries": [
                {"operation": "shard node", "subject": "c:1", "failures": 70, "seconds": 123, "secondsSinceFailure": 1},
            ],
            "resources": [{
                "resource": "pods", "reads": 8, "hits": 6, "listedUpstream": 0, "passed": 2,
                "passedBecause": [{"reason": "freshness", "requests": 2}],
            }],
            "passed": [{"reason": "freshness", "requests": 2, "explanation": "Late.", "causes": [
                {"requests": 2, "explanation": "Late.\u{1b}[2J\t", "resources": []},
            ]}, {
                "reason": "no permit", "requests": 3, "explanation": "Denied. Slow.", "causes": [
                    {"requests": 2, "explanation": "Denied.", "resources": ["pods", "nodes"]},
                    {"requests": 1, "explanation": "Slow.", "remedy": "Wait.", "resources": []},
                ],
            }],
            "localAuthorization": {
                "enabled": false, "authorizers": "none", "configured": "auto", "reason": "no", "remedy": "ask",
            },
        })
    }

    #[test]
    fn a_proxy_that_lacks_a_shard_is_rendered_in_aligned_sections() {
        let expected = r"weir 1.2.3 (proxy), not ready (failing: not draining), up 2m5s

Work, in objects and watch events
  etcd did not have to scan 48000 Events, and scanned 20 for weir.
  Mirrors sent 970, and weir read 31 from the apiserver.
  The reads of the shard nodes are missing. With --kubeconfig, all pods are added up.
  RESOURCE  SENT  READ UPSTREAM  NOT SCANNED  SCANNED FOR WEIR
  events    70    25             48000        20
  pods      900   6              -            -

Requests
  from clients       12  8 of them reads
  served by mirrors  6   hit ratio 75.0%
  passed through     6   to the apiserver, writes included
  weir's own         7   review 5, health 2

Mirrors
  RESOURCE  VERSION  ENCODING  STATE  OBJECTS  SIZE  CONTACT
  pods      v1       json      stale  -        -     14.0s ago
  Local replicas: pods v1 json (900 B)

Shards
  SHARD  STATE        OBJECTS  SIZE  NODES
  0/2    available    -        -     a:1, b:1
  1/2    unavailable  -        -     -
  Unreachable nodes: c:1

Retries
  OPERATION   SUBJECT  FAILURES  OVER  LAST
  shard node  c:1      70        2m3s  1s ago

Reads
  RESOURCE  READS  HIT RATIO  LISTED UPSTREAM  PASSED  REASONS
  pods      8      75.0%      0                2       freshness 2

Passed through
  REASON     REQUESTS  EXPLANATION
  freshness  2         Late.\u{1b}[2J\t
  no permit  2         Denied.
                       Resources: pods, nodes
  no permit  1         Slow.
                       Remedy: Wait.

Local authorization
  Off, so each read costs an access review: no.
  Remedy: ask.
";
        assert_eq!(render(&serde_json::from_value(report_of_a_proxy()).unwrap()), expected);
    }

    #[test]
    fn failed_requests_sizes_on_nodes_and_reconnects_are_shown() {
        let mut report = report_of_a_proxy();
        report["failedRequests"] = json!({"403": 2, "429": 1});
        report["nodes"] = json!([{"address": "a:1", "secondsSinceConnect": 12, "reconnects": 1}]);
        for part in ["mirrors", "shards"] {
            report[part][0]["objects"] = json!(7);
            report[part][0]["encodedBytes"] = json!(800);
        }
        let text = render(&serde_json::from_value(report).unwrap());
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in [
            "failed 3 2 with status 403, 1 with status 429",
            "stale 7 800 B",
            "0/2 available 7 800 B",
            "CONNECTED RECONNECTS a:1 12s ago 1",
        ] {
            assert!(words.contains(expected), "no {expected:?} in\n{text}");
        }
    }

    #[test]
    fn a_watch_that_was_listed_upstream_is_not_in_the_hit_ratio() {
        let mut report = report_of_a_proxy();
        report["requests"]["listedUpstream"] = json!(4);
        report["resources"][0]["listedUpstream"] = json!(4);
        let text = render(&serde_json::from_value(report).unwrap());
        let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
        for expected in ["served by mirrors 2 hit ratio 25.0% listed upstream 4 watches", "pods 8 25.0% 4 2 "]
        {
            assert!(words.contains(expected), "{text}");
        }
    }
}
