//! Adds up the status reports of an installation's pods.
//!
//! Counts are added. A mirror, a shard or an apiserver has a row for each state in which a pod sees it. Mirrors and shards
//! are those of the pods that serve clients, since a shard node has only its part. Certificates and memory belong to one
//! process, and are left out.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;

use super::{Cause, Mirror, Passed, Requests, Resource, StatusReport, Work};
use crate::report::sum::{Pod, Summable, add, merge};
use crate::report::text::Text;

impl Summable for StatusReport {
    const PATH: &str = "/status";
    const ROLES: &[&str] = &["serve", "proxy", "shard"];

    fn sum(reports: Vec<(Text, Self)>, pods: Vec<Pod>) -> Self {
        let silent = pods.iter().filter(|pod| pod.error.is_some());
        let mut sum = Self {
            version: distinct(reports.iter().map(|(_, report)| &report.version)),
            role: distinct(reports.iter().map(|(_, report)| &report.role)),
            failing_checks: silent.map(|pod| format!("{}: answers", pod.name).into()).collect(),
            uptime_seconds: reports.iter().map(|(_, report)| report.uptime_seconds).min().unwrap_or_default(),
            pods,
            ..Self::default()
        };
        for (pod, report) in reports {
            sum.append(&pod, report);
        }
        sum.ready = sum.failing_checks.is_empty();
        sum.merge_counts();
        sum.merge_states();
        sum
    }
}

impl StatusReport {
    fn append(&mut self, pod: &Text, report: Self) {
        let of_pod = |text: &Text| Text::from(format!("{pod}: {text}"));
        self.failing_checks.extend(report.failing_checks.iter().map(of_pod));
        for mut retry in report.retries {
            retry.subject = of_pod(&retry.subject);
            self.retries.push(retry);
        }
        self.work.extend(report.work);
        self.own_requests.extend(report.own_requests);
        self.apiservers.extend(report.apiservers);
        let Some(requests) = report.requests else { return };

        self.requests.get_or_insert_default().add(requests);
        let failed = self.failed_requests.get_or_insert_with(BTreeMap::new);
        for (code, requests) in report.failed_requests.into_iter().flatten() {
            add(failed.entry(code).or_default(), requests);
        }
        self.resources.extend(report.resources);
        self.passed.extend(report.passed);
        self.mirrors.extend(report.mirrors);
        self.local_replicas.extend(report.local_replicas);
        self.shards.extend(report.shards);
        self.nodes.extend(report.nodes);
        self.unreachable_nodes.extend(report.unreachable_nodes);
        self.mirror_flag = report.mirror_flag;
        self.preload_flag = report.preload_flag;
        // A pod in which it is off has the remedy.
        if self.local_authorization.as_ref().is_none_or(|known| known.enabled) {
            self.local_authorization = report.local_authorization;
        }
    }

    fn merge_counts(&mut self) {
        self.work = Work::by_resource(take(&mut self.work));
        self.own_requests = merge(
            take(&mut self.own_requests),
            |own| own.purpose.clone(),
            |total, own| add(&mut total.requests, own.requests),
        );
        self.own_requests.sort_by_key(|own| Reverse(own.requests));
        self.resources = merge(take(&mut self.resources), |row| row.resource.clone(), Resource::add);
        self.resources.sort_by_key(|row| Reverse(row.reads));
        self.passed = merge(take(&mut self.passed), |row| row.reason.clone(), Passed::add);
        self.passed.sort_by_key(|row| Reverse(row.requests));
        if let Some(requests) = &mut self.requests {
            let own = self.own_requests.iter().map(|own| own.requests).fold(0, u64::saturating_add);
            let served = requests.hits.saturating_sub(requests.listed_upstream);
            requests.saved = served.cast_signed().saturating_sub_unsigned(own);
        }
    }

    fn merge_states(&mut self) {
        self.apiservers =
            merge(take(&mut self.apiservers), |row| [&row.address, &row.state].map(Text::clone), |_, _| {});
        self.mirrors = merge(
            take(&mut self.mirrors),
            |row| [&row.resource, &row.version, &row.encoding, &row.state].map(Text::clone),
            Mirror::keep_older,
        );
        self.local_replicas = merge(
            take(&mut self.local_replicas),
            |row| [&row.resource, &row.version, &row.encoding].map(Text::clone),
            |_, _| {},
        );
        self.shards =
            merge(take(&mut self.shards), |row| (row.count, row.index, row.state.clone()), |_, _| {});
        self.nodes = merge(
            take(&mut self.nodes),
            |row| row.address.clone(),
            |kept, row| {
                kept.seconds_since_connect = kept.seconds_since_connect.min(row.seconds_since_connect);
                kept.reconnects = kept.reconnects.max(row.reconnects);
            },
        );
        self.unreachable_nodes.sort();
        self.unreachable_nodes.dedup();
    }
}

impl Requests {
    fn add(&mut self, other: Self) {
        add(&mut self.total, other.total);
        add(&mut self.reads, other.reads);
        add(&mut self.hits, other.hits);
        add(&mut self.listed_upstream, other.listed_upstream);
        add(&mut self.passed, other.passed);
    }
}

impl Resource {
    fn add(&mut self, other: Self) {
        add(&mut self.reads, other.reads);
        add(&mut self.hits, other.hits);
        add(&mut self.listed_upstream, other.listed_upstream);
        add(&mut self.passed, other.passed);
        self.passed_because = merge(
            take(&mut self.passed_because).into_iter().chain(other.passed_because),
            |count| count.reason.clone(),
            |total, count| add(&mut total.requests, count.requests),
        );
        self.passed_because.sort_by_key(|count| Reverse(count.requests));
    }
}

impl Passed {
    fn add(&mut self, other: Self) {
        add(&mut self.requests, other.requests);
        let causes = take(&mut self.causes).into_iter().chain(other.causes);
        self.causes = merge(causes, |cause| cause.explanation.clone(), Cause::add);
        self.causes.sort_by_key(|cause| Reverse(cause.requests));
        let explanations: Vec<_> = self.causes.iter().map(|cause| cause.explanation.as_str()).collect();
        self.explanation = explanations.join(" ").into();
    }
}

impl Cause {
    /// The side with more requests has the remedy, and the first resources.
    fn add(&mut self, mut other: Self) {
        if other.requests > self.requests {
            std::mem::swap(self, &mut other);
        }
        add(&mut self.requests, other.requests);
        self.remedy = self.remedy.take().or(other.remedy);
        other.resources.retain(|resource| !self.resources.contains(resource));
        self.resources.extend(other.resources);
    }
}

impl Mirror {
    fn keep_older(&mut self, other: Self) {
        if other.seconds_since_contact > self.seconds_since_contact {
            *self = other;
        }
    }
}

fn distinct<'a>(texts: impl Iterator<Item = &'a Text>) -> Text {
    Vec::from_iter(texts.map(Text::as_str).collect::<BTreeSet<_>>()).join(", ").into()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn report(role: &str, fields: &Value) -> StatusReport {
        let mut report = json!(StatusReport { role: role.into(), ready: true, ..StatusReport::default() });
        report.as_object_mut().unwrap().extend(fields.as_object().unwrap().clone());
        serde_json::from_value(report).unwrap()
    }

    fn proxy(sent: u64, state: &str, remedy: &str) -> StatusReport {
        let cause =
            json!({"requests": sent, "explanation": "Late.", "remedy": remedy, "resources": [remedy]});
        report(
            "proxy",
            &json!({
                "work": [Work { resource: "events".into(), sent, not_scanned: 1_000 * sent, ..Work::default() }],
                "requests": {"total": 9, "reads": 8, "hits": 6, "listedUpstream": 1, "passed": 3, "saved": 5},
                "failedRequests": {"403": 1},
                "mirrors": [{"resource": "events", "version": "v1", "encoding": "json", "state": state, "objects": 40}],
                "passed": [{"reason": "freshness", "requests": sent, "explanation": "Late.", "causes": [cause]}],
            }),
        )
    }

    #[test]
    fn the_proxies_gain_stands_beside_the_reads_of_the_shard_nodes() {
        let read =
            Work { resource: "events".into(), read_upstream: 50, scanned_upstream: 40, ..Work::default() };
        let shard = report(
            "shard",
            &json!({
                "work": [read],
                "failingChecks": ["mirrors loaded"],
                "ownRequests": [{"purpose": "list", "requests": 4}],
                "mirrors": [{"resource": "events", "version": "v1", "encoding": "json", "state": "loading"}],
            }),
        );
        let reports = [
            ("a", proxy(1, "ready", "rare")),
            ("b", proxy(5, "ready", "frequent")),
            ("c", proxy(2, "stale", "rare")),
            ("d", shard),
        ];
        let silent = Pod { name: "e".into(), error: Some("refused".into()) };
        let sum =
            json!(StatusReport::sum(reports.map(|(pod, report)| (pod.into(), report)).into(), vec![silent]));

        assert_eq!(
            sum["work"],
            json!([{"resource": "events", "sent": 8, "notScanned": 8_000, "readUpstream": 50, "scannedUpstream": 40}])
        );
        assert_eq!(
            sum["requests"],
            json!({"total": 27, "reads": 24, "hits": 18, "listedUpstream": 3, "passed": 9, "saved": 11})
        );
        assert_eq!(sum["failedRequests"], json!({"403": 3}));
        assert_eq!((&sum["role"], &sum["ready"]), (&json!("proxy, shard"), &json!(false)));
        assert_eq!(sum["failingChecks"], json!(["e: answers", "d: mirrors loaded"]));
        let mirrors =
            sum["mirrors"].as_array().unwrap().iter().map(|row| json!([row["state"], row["objects"]]));
        assert_eq!(mirrors.collect::<Value>(), json!([["ready", 40], ["stale", 40]]));
        assert_eq!(
            sum["passed"][0]["causes"],
            json!([{"requests": 8, "explanation": "Late.", "remedy": "frequent", "resources": ["frequent", "rare"]}])
        );
    }
}
