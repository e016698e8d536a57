//! Compares the forecast with measured runs of `make bench-cluster`, none of which gave a weight.
//!
//! The test demands no accuracy. It keeps the table in the guide equal to what the code computes from the runs in
//! `forecast/testdata`, with the misses. `WEIR_UPDATE_DOCS=1 cargo test -p weir-forecast validation` rewrites the table.

use std::fmt::Write;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::outcome::{Outcome, Verdict, thousandths};
use super::setup::Setup;
use super::text::{percent, verdict};
use super::{between, read_file};

const START: &str = "<!-- forecast/src/metrics/validation.rs -->\n";
const END: &str = "<!-- end -->\n";

/// A line of `costs.tsv`.
struct Run {
    size: String,
    load: String,
    side: String,
    seconds: f64,
    apiserver_seconds: f64,
    weir_seconds: f64,
}

#[derive(Default)]
struct Table {
    rows: String,
    runs: usize,
    below: usize,
    above: usize,
    weir_above: usize,
    wrong_verdicts: usize,
}

fn in_crate(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

impl Run {
    fn parse(line: &str) -> Self {
        let mut fields = line.split('\t');
        let [size, load, side] = [(); 3].map(|()| fields.next().unwrap().to_owned());
        let [seconds, apiserver_seconds, weir_seconds] =
            [(); 3].map(|()| fields.next().unwrap().parse().unwrap());
        Self { size, load, side, seconds, apiserver_seconds, weir_seconds }
    }

    /// The forecast for this run's setup, from the scrapes of the same load without weir.
    fn forecast(&self) -> (Setup, Outcome) {
        let [before, after] = ["before", "after"].map(|moment| {
            read_file(&in_crate(&format!("testdata/{}-{}-direct-{moment}.gz", self.size, self.load))).unwrap()
        });
        let forecast = between(&before, &after, Duration::MAX).unwrap();
        match self.side.as_str() {
            "weir" => (Setup::AllMoved, forecast.all_moved),
            "managed" => (Setup::KubeletsDirect, forecast.kubelets_direct),
            "runners" => (Setup::LabelOnly, forecast.label_only),
            side => panic!("no setup stands for the side {side}"),
        }
    }
}

impl Table {
    /// The saving is compared in whole percent, and the cores in thousandths, as the table shows them.
    fn add(&mut self, run: &Run, direct: &Run) {
        let (setup, outcome) = run.forecast();
        let saved_seconds = direct.apiserver_seconds - run.apiserver_seconds;
        let [low, high, saved] =
            [outcome.saving.low, outcome.saving.high, saved_seconds / direct.apiserver_seconds].map(percent);
        let Outcome { weir_cores, weir_cores_high, .. } = outcome;
        let used = thousandths(run.weir_seconds / run.seconds);
        let has_paid = saved_seconds > run.weir_seconds;
        let is_wrong = if has_paid { outcome.costs_more } else { outcome.verdict == Verdict::Pays };
        self.runs += 1;
        self.below += usize::from(saved < low);
        self.above += usize::from(saved > high);
        self.weir_above += usize::from(used > weir_cores_high);
        self.wrong_verdicts += usize::from(is_wrong);
        let cells = [
            format!("{}, {}", run.load.replace('-', " "), run.size),
            setup.name().to_owned(),
            format!("{low} to {high} %"),
            marked(&format!("{saved} %"), !(low..=high).contains(&saved)),
            format!("{weir_cores:.3} to {weir_cores_high:.3}"),
            marked(&format!("{used:.3}"), !(weir_cores..=weir_cores_high).contains(&used)),
            marked(verdict(&outcome), is_wrong),
            if has_paid { "yes" } else { "no" }.to_owned(),
        ];
        writeln!(self.rows, "| {} |", cells.join(" | ")).unwrap();
    }

    fn markdown(&self) -> String {
        let Self { rows, runs, below, above, weir_above, wrong_verdicts } = self;
        format!(
            "| Load, nodes or agents | Setup | Estimate to at most | Saved | weir's cores: forecast | Used | Verdict | \
             Saved more than it used |\n|---|---|---|---|---|---|---|---|\n{rows}\n\
             | Of these {runs} runs | Misses |\n|---|---|\n\
             | the saving was above the high end | {above} |\n\
             | the saving was below the estimate | {below} |\n\
             | weir used more than the high end of its cores | {weir_above} |\n\
             | the verdict was *pays* or *costs more*, and wrong | {wrong_verdicts} |\n"
        )
    }
}

fn marked(text: &str, is_miss: bool) -> String {
    if is_miss { format!("**{text}**") } else { text.to_owned() }
}

#[test]
fn the_guide_has_the_forecasts_of_the_measured_runs() {
    let costs = fs::read_to_string(in_crate("testdata/costs.tsv")).unwrap();
    let (direct, others): (Vec<_>, Vec<_>) =
        costs.lines().map(Run::parse).partition(|run| run.side == "direct");
    let mut table = Table::default();
    for direct in &direct {
        for run in others.iter().filter(|run| run.size == direct.size && run.load == direct.load) {
            table.add(run, direct);
        }
    }
    assert_eq!(table.runs, others.len(), "a run lacks its direct side");

    let path = in_crate("../docs/guides/advise.md");
    let guide = fs::read_to_string(&path).unwrap();
    let (head, rest) = guide.split_once(START).unwrap();
    let (published, tail) = rest.split_once(END).unwrap();
    let computed = table.markdown();
    if std::env::var_os("WEIR_UPDATE_DOCS").is_some() {
        return fs::write(&path, [head, START, &computed, END, tail].concat()).unwrap();
    }
    assert!(
        published == computed,
        "run this test with WEIR_UPDATE_DOCS=1, and check the text around:\n{computed}"
    );
}
