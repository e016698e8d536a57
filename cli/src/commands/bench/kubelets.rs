//! `weir bench kubelets`. `--rate` applies only to pod status updates; the intervals default to a real
//! kubelet's.

use std::time::Duration;

use clap::Args;
use weir_bench::kubelets::KubeletSettings;
use weir_bench::measure::Scenario;
use weir_bench::schedule::{Plan, Rate};
use weir_bench::watchers::SyncMode;

use super::arguments::{PlanArguments, TokenArguments, parse_interval};
use crate::error::CliError;

/// Arguments of `weir bench kubelets`.
#[derive(Debug, Args)]
#[command(mut_arg("rate", |rate| rate.help("Pod status updates per second, over all nodes")))]
pub(super) struct KubeletArguments {
    /// Number of kubelets, each with its own connection. Missing nodes and leases are created.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    nodes: u32,
    /// Number of config maps, and of secrets, that each kubelet watches by name.
    #[arg(long, value_name = "N", default_value_t = 5)]
    mounts: u8,
    /// How informers sync: watchlist, list, or now (no initial state). Several modes are measured in
    /// sequence.
    #[arg(long, value_name = "BEGIN,…", value_delimiter = ',', default_value = "watchlist")]
    begin: Vec<SyncMode>,
    /// Interval between a kubelet's lease renewals.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_interval)]
    lease_every: Duration,
    /// Interval between a kubelet's node status updates.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse_interval)]
    status_every: Duration,
    /// Updates per second for each of services, mounted config maps and mounted secrets.
    #[arg(long, value_name = "N", default_value = "1")]
    change_rate: Rate,
    #[command(flatten)]
    tokens: TokenArguments,
    #[command(flatten)]
    plan: PlanArguments,
}

impl KubeletArguments {
    /// One measurement per `--begin` mode.
    pub(super) fn scenarios(&self) -> Result<(Vec<Scenario>, Vec<Plan>), CliError> {
        let tokens = self.tokens.read()?;
        let settings = |begin| KubeletSettings {
            count: self.nodes as usize,
            mounts: self.mounts.into(),
            begin,
            lease_every: self.lease_every,
            status_every: self.status_every,
            changes: self.change_rate,
            tokens: tokens.clone(),
        };
        Ok((self.begin.iter().copied().map(settings).map(Scenario::Kubelets).collect(), self.plan.plans()))
    }
}
