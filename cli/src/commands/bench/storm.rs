//! `weir bench storm`: many clients connect and sync at the same time.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::measure::Scenario;
use weir_bench::schedule::{Plan, Rate};
use weir_bench::storm::StormSettings;

use super::arguments::TokenArguments;
use crate::args::parse;
use crate::error::CliError;

/// Arguments of `weir bench storm`.
#[derive(Debug, Args)]
pub(super) struct StormArguments {
    /// Resource to watch: pods, configmaps, secrets, services or nodes.
    #[arg(long, value_name = "KIND", default_value = "pods")]
    kind: ResourceKind,
    /// Number of clients, each with its own connection.
    #[arg(long, value_name = "N", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=50_000))]
    clients: u32,
    /// Watch one node's pods per client, as kubelets do, instead of the whole collection.
    #[arg(long)]
    by_node: bool,
    #[command(flatten)]
    tokens: TokenArguments,
    /// Timeout for all clients to sync.
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = parse::duration)]
    limit: Duration,
    /// Audit log of the apiserver behind the endpoint, to count the upstream lists, watches, proofs and
    /// access reviews.
    #[arg(long, value_name = "FILE")]
    audit_log: Option<PathBuf>,
}

impl StormArguments {
    /// The one measurement; a storm has no schedule.
    pub(super) fn scenarios(&self) -> Result<(Vec<Scenario>, Vec<Plan>), CliError> {
        let tokens = self.tokens.read()?;
        let Self { kind, clients, by_node, limit, .. } = *self;
        let audit_log = self.audit_log.clone();
        let settings = StormSettings { kind, clients: clients as usize, by_node, tokens, limit, audit_log };
        let rate = Rate::new(f64::from(clients)).map_err(|error| CliError::usage("--clients", error))?;
        let plan = Plan { rate, duration: limit, most: None, burst: NonZeroU32::MIN };
        Ok((vec![Scenario::Storm(settings)], vec![plan]))
    }
}
