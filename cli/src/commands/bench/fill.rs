//! `weir bench fill`: populates a cluster with benchmark objects.

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::fill::{FillSettings, FillSummary, fill};
use weir_bench::run::Endpoint;

use super::classify_error;
use super::progress::Progress;
use crate::args::parse;
use crate::error::CliError;
use crate::output::print_line;

/// Arguments of `weir bench fill`.
#[derive(Debug, Args)]
pub(super) struct FillArguments {
    /// Resources to create: pods, configmaps, secrets, services, nodes, leases, csidrivers, runtimeclasses.
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', default_value = "pods")]
    kind: Vec<ResourceKind>,
    /// Number of objects of each resource.
    #[arg(long, value_name = "N", default_value_t = 1_000, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    count: u32,
    /// Approximate JSON size of each object, such as 7000 or 7Ki.
    #[arg(long, value_name = "BYTES", default_value_t = 7_000, value_parser = parse_size)]
    size: u32,
    /// Number of namespaces to spread the objects over.
    #[arg(long, value_name = "N", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    namespaces: u32,
    /// Number of nodes to spread pods over. They are created too, as unschedulable Node objects.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    nodes: u32,
    /// Number of concurrent requests.
    #[arg(long, value_name = "N", default_value_t = 32, value_parser = clap::value_parser!(u16).range(1..=1_000))]
    under_way: u16,
}

impl FillArguments {
    /// Creates the missing objects and prints the counts.
    pub(super) async fn run(self, endpoint: &Endpoint) -> Result<(), CliError> {
        let mut progress = Progress::new();
        for kind in self.kind {
            let settings = FillSettings {
                kind,
                count: self.count as usize,
                size: self.size as usize,
                namespaces: self.namespaces as usize,
                nodes: self.nodes as usize,
                under_way: self.under_way.into(),
            };
            let step = format!("creating {kind}");
            let filled = progress.show_if_slow(&step, Box::pin(fill(endpoint, settings))).await;
            let FillSummary { created, existed, completed, took } = filled.map_err(classify_error)?;
            let completed = match completed {
                0 => String::new(),
                count => format!(", of which {count} were half-made and are now complete"),
            };
            print_line(&format!(
                "{kind}: {created} created in {:.1} s, {existed} already existed{completed}",
                took.as_secs_f64()
            ));
        }
        Ok(())
    }
}

fn parse_size(text: &str) -> Result<u32, String> {
    let size = u32::try_from(parse::bytes(text)?).ok().filter(|size| *size <= 1_000_000);
    size.ok_or_else(|| "must be at most 1M".to_owned())
}
