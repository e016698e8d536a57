//! The forecast: where the CPU time goes, what weir would save and need, and whether that pays. It is also
//! the JSON.

use serde::Serialize;
use weir_core::GroupResource;

use super::estimate::Estimate;
use super::events::EventReads;
use super::interval::Interval;
use super::next_step::NextStep;
use super::outcome::{Load, Outcome, thousandths};
use super::setup::Setup;
use super::weights::{ApiserverWeights, Weights};
use super::work::Work;
use crate::{EVENTS_CACHE_REMEDY, EVENTS_GUIDE};

/// Uncertain reads and reads of Events get a warning from this share of the CPU time on.
const NOTABLE_SHARE: f64 = 0.05;
/// A slower machine is an unlikely cause if the CPU time is so many times that of the counted work.
const SUSPECT_SCALE: f64 = 3.0;
/// In a shorter interval, one garbage collection or the scrape itself can be most of the work.
const SHORT_SECONDS: f64 = 10.0;
/// The resources whose deliveries have rows of their own.
const LISTED_RESOURCES: usize = 5;

/// The forecast from metrics. It serializes as the JSON of `weir advise`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Forecast {
    /// The apiservers that were scraped twice. All figures are their sums.
    pub(super) apiservers: usize,
    pub(super) seconds: f64,
    pub(super) apiserver_cores: f64,
    /// The release on which the weights were measured.
    weights_release: String,
    /// The CPU time as a multiple of the time that the weights give.
    scale: f64,
    pub(super) cpu: Vec<CpuShare>,
    #[serde(flatten)]
    pub(super) all_moved: Outcome,
    pub(super) kubelets_direct: Outcome,
    pub(super) label_only: Outcome,
    pub(super) next_step: NextStep,
    pub(super) warnings: Vec<String>,
}

/// The part of the apiserver's CPU time that one kind of work takes.
#[derive(Debug, Serialize)]
pub(super) struct CpuShare {
    pub(super) work: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) resource: Option<String>,
    /// The resource's API group, unless that is the core group.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) group: Option<String>,
    pub(super) share: f64,
}

impl Forecast {
    pub(super) fn new(interval: &Interval, weights: &Weights) -> Self {
        let work: Vec<_> =
            interval.counts.resources().map(|resource| Work::new(resource, interval)).collect();
        let mut cpu = weighted_times(interval, &work, &weights.apiserver);
        let weighted = cpu.iter().map(|row| row.share).sum();
        for row in &mut cpu {
            row.share = thousandths(row.share / weighted);
        }
        let load = Load { weighted, used: interval.cpu_seconds * 1e6, elapsed: interval.seconds * 1e6 };

        let estimate = |setup| Estimate { setup, interval, work: &work, weights };
        let all_effect = estimate(Setup::AllMoved).total();
        let direct_effect = estimate(Setup::KubeletsDirect).total();
        let all_moved = Outcome::new(&all_effect, load);
        let kubelets_direct = Outcome::new(&direct_effect, load);
        let needs_kubelets = direct_effect.movable < all_effect.movable / 2.0;
        let label_only = Outcome::new(&estimate(Setup::LabelOnly).total(), load);
        let next_step = NextStep::new([&all_moved, &kubelets_direct, &label_only], needs_kubelets, estimate);
        let mut warnings = warnings(interval, weights, load.scale());
        warnings.extend(uncertainty_warning(all_effect.uncertain / weighted));
        let events_share = EventReads::new(interval, &weights.apiserver).time() / weighted;
        warnings.extend(events_warning(interval, events_share, &next_step));
        Self {
            apiservers: interval.apiservers,
            seconds: thousandths(interval.seconds),
            apiserver_cores: thousandths(load.cores()),
            weights_release: format!("1.{}", weights.minor_release),
            scale: thousandths(load.scale()),
            cpu,
            next_step,
            all_moved,
            kubelets_direct,
            label_only,
            warnings,
        }
    }
}

/// The rows of the CPU time, each with microseconds in place of its share.
fn weighted_times(interval: &Interval, work: &[Work<'_>], weights: &ApiserverWeights) -> Vec<CpuShare> {
    let mut deliveries: Vec<_> =
        work.iter().map(|work| (work.resource, work.delivery_time(weights))).collect();
    deliveries.retain(|(_, time)| *time > 0.0);
    deliveries.sort_by(|a, b| b.1.total_cmp(&a.1));
    let others = deliveries.split_off(deliveries.len().min(LISTED_RESOURCES));
    let listed = deliveries.into_iter().map(|(name, share)| {
        let GroupResource { group, resource } = GroupResource::parse(name);
        let group = (!group.is_empty()).then(|| group.to_string());
        CpuShare { work: "deliveries", resource: Some(resource.to_string()), group, share }
    });

    let scraped_mib = interval.scraped_bytes as f64 / f64::from(1 << 20);
    let idle_seconds = interval.seconds * interval.apiservers as f64;
    let rest: [(&'static str, f64); 7] = [
        ("other deliveries", others.iter().map(|(_, time)| time).sum()),
        ("lists and initial events", work.iter().map(|work| work.listing_time(weights)).sum()),
        ("reads of Events from etcd", EventReads::new(interval, weights).time()),
        ("gets", work.iter().map(|work| work.get_time(weights)).sum()),
        ("writes", work.iter().map(|work| work.write_time(weights)).sum()),
        ("tokens and reviews", work.iter().map(|work| work.credential_time(weights)).sum()),
        ("the rest", idle_seconds * weights.idle_second + scraped_mib * weights.scraped_mib),
    ];
    listed.chain(rest.map(|(work, share)| CpuShare { work, resource: None, group: None, share })).collect()
}

fn warnings(interval: &Interval, weights: &Weights, scale: f64) -> Vec<String> {
    let mut warnings = interval.warnings.clone();
    let measured = weights.minor_release;
    if interval.minor_release != Some(measured) {
        warnings
            .push(format!("The weights are those of Kubernetes 1.{measured}, and this release may differ."));
    }
    if interval.seconds < SHORT_SECONDS {
        warnings.push("The interval is too short to be typical. Take about a minute.".to_owned());
    }
    if scale > SUSPECT_SCALE {
        warnings.push(format!(
            "The apiserver used {scale:.1} times the CPU time that its counted work explains. If the cause is a slow \
             machine, weir needs the high end of its cores. If it is admission, expect no more than the estimate. If it \
             is reads of custom resources, weir may save more than the high end."
        ));
    }
    warnings
}

/// The warning about reads whose fate depends on their clients, which metrics do not show.
fn uncertainty_warning(share: f64) -> Option<String> {
    (share >= NOTABLE_SHARE).then(|| {
        format!(
            "Up to {:.0}% of the CPU time goes to small consistent lists, to gets, or to reads of Events in namespaces \
             that may be small or quiet. The metrics cannot tell whether weir would save those, so they raise only \
             the high end of the saving. An audit log shows the clients: `weir advise AUDIT_LOG`.",
            share * 100.0
        )
    })
}

/// `share` is that of the reads of Events from etcd.
fn events_warning(interval: &Interval, share: f64, next_step: &NextStep) -> Option<String> {
    if interval.caches_events {
        let warning = "The apiserver's own watch cache serves Events, so no read of Events counts as saved.";
        return Some(warning.to_owned());
    }
    if next_step.guide == EVENTS_GUIDE {
        let warning = "The metrics do not show who reads Events. weir serves job runners and other pollers, but not \
                       kubectl. `weir advise AUDIT_LOG` tells them apart.";
        return Some(warning.to_owned());
    }
    (share >= NOTABLE_SHARE).then(|| {
        format!(
            "Reads of Events from etcd take {:.0}% of the CPU time; {EVENTS_CACHE_REMEDY}. See \
             {EVENTS_GUIDE}.",
            share * 100.0
        )
    })
}
