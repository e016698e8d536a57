//! `weir certs`: creates a CA and peer certificates for a trial. In production, the cluster's certificate
//! issuer provides them, with the same names.

use std::path::PathBuf;

use clap::Args;
use weir_peer::certs;

use crate::error::CliError;

const EXAMPLES: &str = "\
Examples:
  # Write the certificates for the proxies and for two shards into ./certs.
  weir certs --out certs --shards 2";

/// Arguments of `weir certs`.
#[derive(Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct CertsArguments {
    /// Directory for ca.crt, proxy.crt, shard-0.crt, … and their keys.
    #[arg(long, value_name = "DIRECTORY")]
    out: PathBuf,
    /// Number of shards. The replicas of a shard share one certificate.
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..=256))]
    shards: u16,
}

/// Writes the files.
pub(crate) fn certs(arguments: &CertsArguments) -> Result<(), CliError> {
    let CertsArguments { out, shards } = arguments;
    certs::write_trial(out, usize::from(*shards)).map_err(|error| CliError::usage("--out", error))
}
