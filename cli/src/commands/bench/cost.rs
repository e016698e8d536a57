//! Options for measuring the server's cost.

use std::time::Duration;

use clap::Args;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::oneshot;
use weir_bench::{MeterOptions, Workload};

use super::progress::Progress;
use crate::args::parse;
use crate::output::print_line;

const MIN_IDLE: Duration = Duration::from_millis(500);
const MAX_IDLE: Duration = Duration::from_secs(20);

/// How the server's cost is measured.
#[derive(Debug, Args)]
#[command(next_help_heading = "Server cost")]
pub(super) struct CostArguments {
    /// Do not read the apiserver's /metrics before and after each measurement.
    #[arg(long, global = true)]
    no_metrics: bool,
    /// Idle period before the load, whose cost is subtracted. Defaults to a tenth of a measurement, from 500ms to 20s.
    #[arg(long, value_name = "DURATION", global = true, value_parser = parse::duration)]
    idle: Option<Duration>,
    /// For an external meter or profiler: print "begin" before each measurement and "end" after it, and each time wait
    /// for a line on standard input.
    #[arg(long, global = true)]
    step: bool,
}

impl CostArguments {
    pub(super) fn options(&self, workloads: &[Workload], progress: &Progress) -> MeterOptions {
        let longest = workloads.iter().map(Workload::planned).max().unwrap_or_default();
        MeterOptions {
            scrapes: !self.no_metrics,
            idle: self.idle.unwrap_or((longest / 10).clamp(MIN_IDLE, MAX_IDLE)),
            step: if self.step { Some(step) } else { None },
            progress: Some(progress.steps()),
        }
    }
}

fn step(word: &'static str) -> BoxFuture<'static, ()> {
    print_line(word);
    let (done, read) = oneshot::channel();
    // A blocking task of the runtime would delay the exit after Ctrl-C.
    std::thread::spawn(move || done.send(std::io::stdin().read_line(&mut String::new())));
    read.map(drop).boxed()
}
