//! Summarizes the request counters: the totals, the reads of each resource, and the reasons for passing.

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use weir_proxy::{Observer, PassReason, PassedTotal, RequestTotal, Source};

use super::causes::{Explanation, explain};
use super::remedies::{Remedies, Settings};
use crate::report::status::{Cause, Passed, ReasonCount, Requests, Resource};
use crate::report::text::Text;

/// The counters of a process's requests.
#[derive(Default)]
pub(super) struct Counters {
    /// By resource, the hits whose initial events came from the apiserver.
    listed_upstream: BTreeMap<Arc<str>, u64>,
    totals: Vec<RequestTotal>,
}

impl Counters {
    pub(super) fn of(observer: &Observer) -> Self {
        // The part is read first, so that it cannot exceed the hits.
        let listed_upstream = observer.listed_upstream();
        Self { listed_upstream, totals: observer.totals() }
    }
}

/// The sums of all requests. `own` is the number of weir's own requests to the apiserver.
pub(super) fn sum(counters: &Counters, own: u64) -> Requests {
    let sum = add_up(&counters.totals);
    let listed_upstream = counters.listed_upstream.values().sum();
    let served = sum.hits.saturating_sub(listed_upstream);
    Requests { listed_upstream, saved: served.cast_signed() - own.cast_signed(), ..sum }
}

fn add_up<'a>(totals: impl IntoIterator<Item = &'a RequestTotal>) -> Requests {
    let mut sum = Requests::default();
    for total in totals {
        sum.total += total.requests;
        sum.reads += if total.source.is_read() { total.requests } else { 0 };
        match total.source {
            Source::Mirror => sum.hits += total.succeeded,
            Source::Passed(_) => sum.passed += total.requests,
            Source::Canceled => {}
        }
    }
    sum
}

/// The reads of each resource, most often read first.
pub(super) fn by_resource(counters: &Counters) -> Vec<Resource> {
    let mut reads: BTreeMap<&str, Vec<&RequestTotal>> = BTreeMap::new();
    for total in counters.totals.iter().filter(|total| total.source.is_read() && total.requests > 0) {
        reads.entry(&total.resource).or_default().push(total);
    }
    let resources = reads.into_iter().map(|(resource, totals)| {
        let Requests { reads, hits, passed, .. } = add_up(totals.iter().copied());
        let listed_upstream = counters.listed_upstream.get(resource).copied().unwrap_or_default();
        let reasons = count_reasons(totals).into_iter();
        let reasons =
            reasons.map(|(reason, requests)| ReasonCount { reason: reason.label().into(), requests });
        Resource {
            resource: resource.into(),
            reads,
            hits,
            listed_upstream,
            passed,
            passed_because: reasons.collect(),
        }
    });
    let mut resources: Vec<_> = resources.collect();
    resources.sort_by_key(|resource| Reverse(resource.reads));
    resources
}

/// The passed requests by reason, most frequent first.
pub(super) fn by_reason(totals: &[PassedTotal], settings: &Settings) -> Vec<Passed> {
    let reasons = rank(totals, |total| total.pass.reason().label()).into_iter().map(|(reason, totals)| {
        let causes = rank(totals.iter().copied(), |total| total.pass);
        let causes: Vec<_> = causes.iter().map(|(_, totals)| describe_cause(totals, settings)).collect();
        let explanations: Vec<_> = causes.iter().map(|cause| cause.explanation.as_str()).collect();
        let explanation = explanations.join(" ").into();
        Passed { reason: reason.into(), requests: count(&totals), explanation, causes }
    });
    reasons.collect()
}

/// `totals` have one cause, and are not empty.
fn describe_cause(totals: &[&PassedTotal], settings: &Settings) -> Cause {
    let reads = totals.iter().copied().filter(|total| Source::Passed(total.pass.reason()).is_read());
    let resources = rank(reads, |total| total.resource.clone());
    let counts = resources.iter().map(|(resource, totals)| (&**resource, count(totals)));
    let Explanation { cause, remedy } = explain(totals[0].pass, &Remedies::new(counts, settings));
    let remedy = remedy.map(|remedy| match settings.chart.and_then(|chart| chart.values_for(&remedy)) {
        Some(values) => format!("{remedy} {values}."),
        None => remedy,
    });
    Cause {
        requests: count(totals),
        explanation: cause.into(),
        remedy: remedy.map(Into::into),
        resources: resources.iter().map(|(resource, _)| Text::from(&**resource)).collect(),
    }
}

/// Groups `totals` by a key. The group with the most requests comes first.
fn rank<'a, K: Ord>(
    totals: impl IntoIterator<Item = &'a PassedTotal>,
    key: impl Fn(&PassedTotal) -> K,
) -> Vec<(K, Vec<&'a PassedTotal>)> {
    let mut groups: BTreeMap<K, Vec<&PassedTotal>> = BTreeMap::new();
    for total in totals {
        groups.entry(key(total)).or_default().push(total);
    }
    let mut groups: Vec<_> = groups.into_iter().collect();
    groups.sort_by_key(|(_, totals)| Reverse(count(totals)));
    groups
}

fn count(totals: &[&PassedTotal]) -> u64 {
    totals.iter().map(|total| total.requests).sum()
}

fn count_reasons<'a>(totals: impl IntoIterator<Item = &'a RequestTotal>) -> Vec<(PassReason, u64)> {
    let mut counts: HashMap<PassReason, u64> = HashMap::new();
    for total in totals {
        if let Source::Passed(reason) = total.source {
            *counts.entry(reason).or_default() += total.requests;
        }
    }
    let mut counts: Vec<_> = counts.into_iter().filter(|(_, requests)| *requests > 0).collect();
    counts.sort_by_key(|(reason, requests)| (Reverse(*requests), reason.label()));
    counts
}

#[cfg(test)]
mod tests {
    use weir_proxy::Pass;

    use super::*;

    fn counters() -> Counters {
        let totals = [
            ("list", "nodes", Source::Mirror, 3, 3),
            ("list", "pods", Source::Mirror, 50, 45),
            ("watch", "pods", Source::Mirror, 10, 10),
            ("list", "pods", Source::Canceled, 1, 0),
            ("list", "pods", Source::Passed(PassReason::Encoding), 2, 2),
            ("get", "pods", Source::Passed(PassReason::Freshness), 4, 4),
            ("list", "pods", Source::Passed(PassReason::Freshness), 1, 1),
            ("create", "events", Source::Passed(PassReason::NotARead), 30, 30),
        ];
        let totals = totals.map(|(verb, resource, source, requests, succeeded)| RequestTotal {
            verb,
            resource: resource.into(),
            source,
            requests,
            succeeded,
            bytes: 0,
        });
        Counters { listed_upstream: BTreeMap::from([(Arc::from("pods"), 9)]), totals: totals.into() }
    }

    #[test]
    fn writes_are_not_reads_and_errors_are_not_hits() {
        assert_eq!(
            sum(&counters(), 8),
            Requests { total: 101, reads: 71, hits: 58, listed_upstream: 9, passed: 37, saved: 41 }
        );
        assert_eq!(sum(&counters(), 60).saved, -11);
    }

    #[test]
    fn resources_and_reasons_are_ranked_by_requests() {
        let resources = by_resource(&counters());
        assert_eq!((resources[0].listed_upstream, resources[1].listed_upstream), (9, 0));
        let rows: Vec<_> =
            resources.iter().map(|row| (row.resource.as_str(), row.reads, row.hits, row.passed)).collect();
        assert_eq!(rows, [("pods", 68, 55, 7), ("nodes", 3, 3, 0)]);
        let reasons: Vec<_> =
            resources[0].passed_because.iter().map(|row| (row.reason.as_str(), row.requests)).collect();
        assert_eq!(reasons, [("freshness", 5), ("encoding", 2)]);
    }

    #[test]
    fn a_reason_is_explained_by_the_causes_that_occurred() {
        let totals = [
            ("events", Pass::NotARead, 2),
            ("events", Pass::NeverMirrored, 4),
            ("leases", Pass::ExcludedByDefault, 2),
            ("secrets", Pass::ExcludedByDefault, 3),
        ];
        let passed = by_reason(
            &totals.map(|(resource, pass, requests)| PassedTotal {
                resource: resource.into(),
                pass,
                requests,
            }),
            &Settings::default(),
        );
        let rows: Vec<_> = passed.iter().map(|row| (row.reason.as_str(), row.requests)).collect();
        assert_eq!(rows, [("not mirrored", 9), ("not a read of objects", 2)]);
        let [excluded, events] = passed[0].causes.as_slice() else { panic!("{passed:?}") };
        assert_eq!((excluded.requests, &excluded.resources), (5, &vec!["secrets".into(), "leases".into()]));
        assert_eq!(
            passed[0].explanation.as_str(),
            format!("{} {}", excluded.explanation, events.explanation)
        );
        assert!(passed[1].causes[0].resources.is_empty(), "a write is passed whatever its resource");
    }

    #[test]
    fn a_lone_request_names_its_form_and_the_flag_that_loads_it() {
        let totals = [
            ("pods", Pass::NoProtobufMirror, 50),
            ("other", Pass::NoProtobufMirror, 40),
            ("deployments.apps", Pass::NoProtobufMirror, 30),
            ("nodes", Pass::NoProtobufMirror, 2),
            ("pods", Pass::NoTableMirror, 2),
        ];
        let passed = by_reason(
            &totals.map(|(resource, pass, requests)| PassedTotal {
                resource: resource.into(),
                pass,
                requests,
            }),
            &Settings::default(),
        );
        let [protobuf, table] = passed[0].causes.as_slice() else { panic!("{passed:?}") };
        assert_eq!(protobuf.remedy, Some("Add --preload pods:protobuf,deployments.apps:protobuf.".into()));
        let explanation = table.explanation.as_str();
        assert!(
            explanation.contains("Tables") && explanation.contains("Nothing can be done"),
            "{explanation}"
        );
        assert_eq!(table.remedy, None);
    }
}
