//! The forecast as text.

use weir_daemon::format::align;

use super::forecast::Forecast;
use super::outcome::{Outcome, Verdict};
use super::setup::Setup;

/// The forecast for a person.
pub fn render(forecast: &Forecast) -> String {
    let Forecast { seconds, apiserver_cores, all_moved, kubelets_direct, label_only, next_step, .. } =
        forecast;
    let subject = match forecast.apiservers {
        1 => "1 apiserver was measured. It".to_owned(),
        count => format!("{count} apiservers were measured. Together they"),
    };
    let mut lines = vec![
        format!("{subject} used {apiserver_cores:.2} cores over {seconds:.0} s."),
        format!(
            "weir could save at most {}% of that CPU time, and at most {}% with the routing label alone.",
            percent(all_moved.saving.high),
            percent(label_only.saving.high)
        ),
        "\nWORK\tCPU TIME".to_owned(),
    ];
    for row in &forecast.cpu {
        let resource = row.resource.as_ref().map_or_default(|resource| format!(" of {resource}"));
        let group = row.group.as_ref().map_or_default(|group| format!(".{group}"));
        lines.push(format!("{}{resource}{group}\t{:.0}%", row.work, row.share * 100.0));
    }
    lines.extend([
        "\nSETUP\tSAVES AT MOST\tESTIMATE\tWEIR NEEDS\tVERDICT".to_owned(),
        outcome_row(Setup::AllMoved, all_moved),
        outcome_row(Setup::KubeletsDirect, kubelets_direct),
        outcome_row(Setup::LabelOnly, label_only),
        format!("\n{}", conclusion(forecast)),
        format!("Next step: {}; see {}.", next_step.action, next_step.guide),
        "\nRely only on the upper bound. In most benchmarks weir saved less than the estimate; see docs/guides/advise.md."
            .to_owned(),
        "A quiet minute says nothing about rollouts and restarts, in which weir saves most.".to_owned(),
        "Memory is not forecast, nor is the CPU time of etcd or of the nodes' forwarders.".to_owned(),
    ]);
    lines.extend_from_slice(&forecast.warnings);
    align(&lines)
}

/// A share in whole percent.
pub(super) fn percent(share: f64) -> i64 {
    (share * 100.0).round() as i64
}

pub(super) fn verdict(outcome: &Outcome) -> &'static str {
    match outcome.verdict {
        _ if outcome.costs_more => "costs more than it saves",
        Verdict::Pays => "pays",
        Verdict::MovesLoad => "may only move the load",
        Verdict::DoesNotPay => "saves too little",
        Verdict::CannotTell => "cannot tell",
    }
}

fn outcome_row(setup: Setup, outcome: &Outcome) -> String {
    let Outcome { saving, weir_cores, weir_cores_high, .. } = outcome;
    let [low, high] = [saving.low, saving.high].map(percent);
    let cores = format!("{weir_cores:.2} to {weir_cores_high:.2} cores");
    format!("{}\t{high}%\t{low}%\t{cores}\t{}", setup.name(), verdict(outcome))
}

fn conclusion(forecast: &Forecast) -> &'static str {
    let outcomes = [&forecast.all_moved, &forecast.kubelets_direct, &forecast.label_only];
    let verdicts = outcomes.map(|outcome| outcome.verdict);
    let saves_little = verdicts == [Verdict::DoesNotPay; 3];
    let costs_more = outcomes.iter().all(|outcome| outcome.costs_more);
    match verdicts {
        [_, _, Verdict::Pays] => {
            "By the estimate, weir would pay with the label alone: it would save more CPU time than it uses."
        }
        [_, Verdict::Pays, _] => "By the estimate, weir would pay if kube-proxy and the node agents use it.",
        [Verdict::Pays, ..] => {
            "By the estimate, weir would pay if all clients use it, and with local authorization."
        }
        _ if costs_more && verdicts.contains(&Verdict::MovesLoad) => {
            "weir would relieve the apiserver at this load, but cost more CPU time than it saves."
        }
        _ if costs_more => "weir would not pay at this load: it would cost more CPU time than it saves.",
        _ if verdicts.contains(&Verdict::CannotTell) => {
            "The metrics cannot tell whether weir would pay at this load: that depends on who sends the reads."
        }
        _ if saves_little => {
            "weir would not pay at this load: it would save the apiserver too little CPU time."
        }
        _ => "weir would relieve the apiserver at this load, but it may use as much CPU time as it saves.",
    }
}
