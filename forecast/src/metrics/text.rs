//! The forecast as text.

use weir_daemon::format::align;

use super::forecast::{Forecast, Outcome, Verdict};

/// The forecast for a person.
pub fn render(forecast: &Forecast) -> String {
    let Forecast { seconds, apiserver_cores, all_moved, kubelets_direct, next_step, .. } = forecast;
    let subject = match forecast.apiservers {
        1 => "1 apiserver was measured. It".to_owned(),
        count => format!("{count} apiservers were measured. Together they"),
    };
    let mut lines = vec![
        format!("{subject} used {apiserver_cores:.2} cores over {seconds:.0} s."),
        "\nWORK\tCPU TIME".to_owned(),
    ];
    for row in &forecast.cpu {
        let resource = row.resource.as_ref().map_or_default(|resource| format!(" of {resource}"));
        let group = row.group.as_ref().map_or_default(|group| format!(".{group}"));
        lines.push(format!("{}{resource}{group}\t{:.0}%", row.work, row.share * 100.0));
    }
    lines.extend([
        "\nSETUP\tAPISERVER SAVES\tWEIR NEEDS\tVERDICT".to_owned(),
        outcome_row("all clients moved", all_moved),
        outcome_row("kubelets direct", kubelets_direct),
        format!("\n{}", conclusion(all_moved.verdict, kubelets_direct.verdict)),
        format!("Next step: {}; see {}.", next_step.action, next_step.guide),
        "\nA quiet minute says nothing about rollouts and restarts, in which weir saves most.".to_owned(),
        "Memory is not forecast.".to_owned(),
    ]);
    lines.extend_from_slice(&forecast.warnings);
    align(&lines)
}

fn outcome_row(setup: &str, outcome: &Outcome) -> String {
    let verdict = match outcome.verdict {
        Verdict::Pays => "pays",
        Verdict::MovesLoad => "only moves the load",
        Verdict::DoesNotPay => "does not pay",
        Verdict::CannotTell => "cannot tell",
    };
    let low = outcome.saving.low * 100.0;
    let high = outcome.saving.high * 100.0;
    let Outcome { weir_cores, weir_cores_high, .. } = outcome;
    format!("{setup}\t{low:.0}% to {high:.0}%\t{weir_cores:.2} to {weir_cores_high:.2} cores\t{verdict}")
}

fn conclusion(all_moved: Verdict, kubelets_direct: Verdict) -> &'static str {
    match (all_moved, kubelets_direct) {
        (_, Verdict::Pays) => "weir would pay at this load: it would save more CPU time than it uses.",
        (Verdict::Pays, _) => "weir would pay at this load if all clients use it, including the kubelets.",
        (Verdict::CannotTell, _) | (_, Verdict::CannotTell) => {
            "The metrics cannot tell whether weir would pay at this load: that depends on who sends the reads."
        }
        (Verdict::DoesNotPay, Verdict::DoesNotPay) => {
            "weir would not pay at this load: it would save the apiserver too little CPU time."
        }
        _ => "weir would relieve the apiserver at this load, but it may use as much CPU time as it saves.",
    }
}
