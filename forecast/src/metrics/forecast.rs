//! The forecast: where the CPU time goes, what weir would save and need, and whether that pays. It is also
//! the JSON.

use serde::Serialize;
use weir_core::GroupResource;

use super::events::EventReads;
use super::interval::Interval;
use super::names::EVENTS;
use super::setup::{Effect, Estimate, Setup};
use super::weights::{ApiserverWeights, Weights};
use super::work::Work;
use crate::EVENTS_GUIDE;

/// The range reaches this far to each side. Equal runs of the whole cluster have differed by 11 points.
const MARGIN: f64 = 0.15;
/// A saving below this share, or below [`LEAST_CORES`], is not worth moving the load to another component.
const LEAST_SHARE: f64 = 0.2;
const LEAST_CORES: f64 = 0.1;
/// Uncertain reads get a warning from this share of the CPU time on.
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

/// The forecast for one setup.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Outcome {
    pub(super) saving: Range,
    pub(super) weir_cores: f64,
    /// The upper end of weir's cores, which the verdict uses.
    pub(super) weir_cores_high: f64,
    pub(super) verdict: Verdict,
}

/// Fractions of the apiserver's CPU time.
#[derive(Debug, Serialize)]
pub(super) struct Range {
    pub(super) low: f64,
    pub(super) high: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) enum Verdict {
    /// weir saves more CPU time than it uses, even at the low end of the saving and the high end of its cores.
    Pays,
    /// weir relieves the apiserver, but may use as much CPU time itself.
    MovesLoad,
    DoesNotPay,
    /// Much of the CPU time goes to reads that weir serves to some clients only.
    CannotTell,
}

#[derive(Debug, Serialize)]
pub(super) struct NextStep {
    pub(super) action: String,
    pub(super) guide: &'static str,
}

impl Forecast {
    pub(super) fn new(interval: &Interval, weights: &Weights) -> Self {
        let work: Vec<_> =
            interval.counts.resources().map(|resource| Work::new(resource, interval)).collect();
        let mut cpu = weighted_times(interval, &work, &weights.apiserver);
        let total: f64 = cpu.iter().map(|row| row.share).sum();
        for row in &mut cpu {
            row.share = thousandths(row.share / total);
        }
        let cores = interval.cpu_seconds / interval.seconds;
        let scale = interval.cpu_seconds * 1e6 / total;

        let estimate = |setup| Estimate { setup, interval, work: &work, weights }.total();
        let (all_effect, _) = estimate(Setup::AllMoved);
        let (direct_effect, main_resource) = estimate(Setup::KubeletsDirect);
        let all_moved = Outcome::new(&all_effect, total, cores);
        let kubelets_direct = Outcome::new(&direct_effect, total, cores);
        let needs_kubelets = direct_effect.saved < all_effect.saved / 2.0;
        let next_step =
            NextStep::new([all_moved.verdict, kubelets_direct.verdict], needs_kubelets, main_resource);
        let mut warnings = warnings(interval, weights, scale);
        warnings.extend(uncertainty_warnings(all_effect.uncertain / total, &next_step));
        Self {
            apiservers: interval.apiservers,
            seconds: thousandths(interval.seconds),
            apiserver_cores: thousandths(cores),
            weights_release: format!("1.{}", weights.minor_release),
            scale: thousandths(scale),
            cpu,
            next_step,
            all_moved,
            kubelets_direct,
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
        ("reads of Events from etcd", EventReads::new(interval).time()),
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
            "The apiserver used {scale:.1} times the CPU time that its counted work explains. If the cause is \
             admission, custom resources or handshakes, and not a slow machine, weir would save less."
        ));
    }
    warnings
}

/// The warnings about reads whose fate depends on their clients, which metrics do not show.
fn uncertainty_warnings(uncertain_share: f64, next_step: &NextStep) -> Vec<String> {
    let mut warnings = Vec::new();
    if uncertain_share >= NOTABLE_SHARE {
        warnings.push(format!(
            "Small consistent lists and gets take up to {:.0}% of the CPU time. weir serves them only if many \
             clients send them, which the metrics cannot tell, so they raise only the high end of the saving. An \
             audit log shows the clients: `weir advise AUDIT_LOG`.",
            uncertain_share * 100.0
        ));
    }
    if next_step.guide == EVENTS_GUIDE {
        warnings.push(
            "The metrics do not show who reads Events. weir serves job runners and other pollers, but not \
             kubectl. `weir advise AUDIT_LOG` tells them apart."
                .to_owned(),
        );
    }
    warnings
}

impl Outcome {
    /// `total` is the weighted time of all the apiserver's work, which has really taken so many `cores`.
    fn new(effect: &Effect, total: f64, cores: f64) -> Self {
        let share = (effect.saved / total).clamp(0.0, 1.0);
        let uncertain_share = effect.uncertain / total;
        let saving =
            Range { low: Range::around(share).low, high: Range::around(share + uncertain_share).high };
        let verdict = if saving.low > effect.weir_at_most / total {
            Verdict::Pays
        } else if uncertain_share >= LEAST_SHARE {
            Verdict::CannotTell
        } else if share < LEAST_SHARE || share * cores < LEAST_CORES {
            Verdict::DoesNotPay
        } else {
            Verdict::MovesLoad
        };
        let [weir_cores, weir_cores_high] =
            [effect.weir, effect.weir_at_most].map(|time| thousandths(time / total * cores));
        Self { saving, weir_cores, weir_cores_high, verdict }
    }
}

impl Range {
    pub(super) fn around(share: f64) -> Self {
        Self { low: thousandths(share - MARGIN), high: thousandths((share + MARGIN).min(1.0)) }
    }
}

impl NextStep {
    /// Kubelets come last, since they are the hardest to move. The verdicts are those with and without them, and
    /// `resource` is the one that saves most without them.
    fn new(verdicts: [Verdict; 2], needs_kubelets: bool, resource: &str) -> Self {
        let (action, guide) = match (verdicts, resource) {
            ([Verdict::DoesNotPay, Verdict::DoesNotPay], _) => (
                "measure again during a rollout or a restart of nodes".to_owned(),
                "docs/guides/will-weir-help.md",
            ),
            ([_, Verdict::CannotTell] | [Verdict::CannotTell, Verdict::DoesNotPay], _) => {
                ("run weir advise on an audit log".to_owned(), "docs/guides/advise.md")
            }
            ([_, Verdict::DoesNotPay], _) if needs_kubelets => (
                "move the kubelets, which a managed cluster does not allow".to_owned(),
                "docs/guides/kubelets.md",
            ),
            (_, "endpointslices.discovery.k8s.io" | "services") => {
                ("move kube-proxy".to_owned(), "docs/guides/kube-proxy.md")
            }
            (_, EVENTS) => {
                ("route the job runners and other workloads that read events".to_owned(), EVENTS_GUIDE)
            }
            _ => (format!("route the workloads that read {resource}"), "docs/guides/pods.md"),
        };
        Self { action, guide }
    }
}

/// Rounds a figure, and raises a negative one to zero.
fn thousandths(value: f64) -> f64 {
    if value > 0.0 { (value * 1_000.0).round() / 1_000.0 } else { 0.0 }
}
