//! `weir bench run`: a row for each phase of a load profile.

use std::path::PathBuf;

use clap::Args;
use weir_bench::schedule::Rate;
use weir_bench::{Profile, Workload};

use super::arguments::TokenArguments;
use crate::error::CliError;

/// Arguments of `weir bench run`.
#[derive(Debug, Args)]
pub(super) struct RunArguments {
    /// Load profile in kperf's format, as YAML or JSON.
    #[arg(value_name = "FILE")]
    profile: PathBuf,
    /// Requests in each phase, for all runners together, instead of the profile's total and duration.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=50_000_000))]
    total: Option<u64>,
    /// Requests per second in each phase, for all runners together, instead of the profile's rate.
    #[arg(long, value_name = "N")]
    rate: Option<Rate>,
    /// Allow the profile's patch and put requests. They change objects that weir bench did not create.
    #[arg(long)]
    allow_writes: bool,
    #[command(flatten)]
    tokens: TokenArguments,
}

impl RunArguments {
    pub(super) fn workload(&self) -> Result<Workload, CliError> {
        let name = self.profile.display().to_string();
        let bytes = std::fs::read(&self.profile).map_err(|error| CliError::usage(&name, error))?;
        let mut profile = Profile::parse(&bytes).map_err(|error| CliError::usage(&name, error))?;
        if let Some(write) = profile.first_write().filter(|_| !self.allow_writes) {
            return Err(CliError::Usage(format!(
                "{name}: {write} changes existing objects; pass --allow-writes to send it"
            )));
        }
        if let Some(total) = self.total {
            profile.set_total(total);
        }
        if let Some(rate) = self.rate {
            profile.set_rate(rate);
        }
        profile.tokens = self.tokens.read()?;
        Ok(Workload::Profile(profile))
    }
}
