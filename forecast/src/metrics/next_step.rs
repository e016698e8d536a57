//! Chooses the clients to move first, and their guide.

use std::collections::BTreeMap;

use serde::Serialize;
use weir_reads::rules::FLEET_MEMBERS;

use super::counts::Counter;
use super::estimate::Estimate;
use super::interval::Interval;
use super::names::{EVENTS, SLICES, is_custom};
use super::outcome::{Outcome, Verdict};
use super::setup::{Setup, is_of_network_plugin};
use crate::{EVENTS_CACHE_REMEDY, EVENTS_GUIDE};

#[derive(Debug, Serialize)]
pub(super) struct NextStep {
    pub(super) action: String,
    pub(super) guide: &'static str,
}

/// The clients that probably send most reads of a resource.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Readers<'a> {
    KubeProxies,
    NodeAgents,
    JobRunners,
    WorkloadsOf(&'a str),
}

impl<'a> Readers<'a> {
    fn of(resource: &'a str, interval: &Interval) -> Self {
        match resource {
            "services" | SLICES => Self::KubeProxies,
            EVENTS => Self::JobRunners,
            _ if is_of_network_plugin(resource) => Self::NodeAgents,
            _ if is_custom(resource) && is_watched_by_nodes(resource, interval) => Self::NodeAgents,
            _ => Self::WorkloadsOf(resource),
        }
    }
}

/// Whether a resource has a watch for each node, or as many as a fleet, since a DaemonSet may run on some nodes only.
fn is_watched_by_nodes(resource: &str, interval: &Interval) -> bool {
    let watches = interval.open.get(resource, Counter::Watches);
    let nodes = interval.nodes();
    watches >= FLEET_MEMBERS.count as f64 || (watches >= nodes && nodes > interval.control_plane())
}

impl NextStep {
    /// The label comes first, and kubelets last, since they are the hardest to move.
    pub(super) fn new<'a>(
        outcomes @ [all_moved, kubelets_direct, label_only]: [&Outcome; 3],
        needs_kubelets: bool,
        estimate: impl Fn(Setup) -> Estimate<'a>,
    ) -> Self {
        let verdicts = [all_moved.verdict, kubelets_direct.verdict];
        let is_in_vain =
            verdicts == [Verdict::DoesNotPay; 2] || outcomes.iter().all(|outcome| outcome.costs_more);
        let (action, guide) = match verdicts {
            _ if label_only.verdict == Verdict::Pays => {
                return Self::for_main_readers(&estimate(Setup::LabelOnly));
            }
            _ if is_in_vain => {
                ("measure again during a rollout or a restart of nodes", "docs/guides/will-weir-help.md")
            }
            [_, Verdict::CannotTell] | [Verdict::CannotTell, Verdict::DoesNotPay] => {
                ("run weir advise on an audit log", "docs/guides/advise.md")
            }
            [_, Verdict::DoesNotPay] if needs_kubelets => {
                ("move the kubelets, which a managed cluster does not allow", "docs/guides/kubelets.md")
            }
            _ => return Self::for_main_readers(&estimate(Setup::KubeletsDirect)),
        };
        Self { action: action.to_owned(), guide }
    }

    /// Names the readers whose resources together save most, and the resource of theirs that saves most.
    fn for_main_readers(estimate: &Estimate<'_>) -> Self {
        let saved =
            estimate.work.iter().map(|work| (work.resource, estimate.of_resource(work).saved_at_best()));
        let mut saved: Vec<_> = saved.collect();
        saved.sort_by(|a, b| b.1.total_cmp(&a.1));
        let mut by_readers = BTreeMap::new();
        for (resource, time) in saved {
            by_readers.entry(Readers::of(resource, estimate.interval)).or_insert((resource, 0.0)).1 += time;
        }
        let main = by_readers.into_iter().max_by(|(_, a), (_, b)| f64::total_cmp(&a.1, &b.1));
        let (readers, (resource, _)) = main.unwrap_or((Readers::WorkloadsOf(""), ("", 0.0)));
        let (action, guide) = match readers {
            Readers::KubeProxies => ("move kube-proxy".to_owned(), "docs/guides/kube-proxy.md"),
            Readers::NodeAgents => {
                (format!("move the node agents that read {resource}"), "docs/guides/node-agents.md")
            }
            Readers::JobRunners => (
                format!(
                    "{EVENTS_CACHE_REMEDY}; otherwise route the job runners and other workloads that read events"
                ),
                EVENTS_GUIDE,
            ),
            Readers::WorkloadsOf(_) => {
                (format!("route the workloads that read {resource}"), "docs/guides/pods.md")
            }
        };
        Self { action, guide }
    }
}
