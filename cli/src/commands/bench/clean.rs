//! `weir bench clean`: deletes the objects that `weir bench` has created.

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::fill::{clean, clean_namespaces};
use weir_bench::run::{Endpoint, RunError};

use super::progress::Progress;
use crate::error::CliError;
use crate::output::print_line;

const NAMESPACES_STEP: &str =
    "waiting for the controller manager to remove the namespaces; --keep-namespaces skips this";

/// Arguments of `weir bench clean`.
#[derive(Debug, Args)]
pub(super) struct CleanArguments {
    /// Keep the weir-bench-* namespaces. Without a controller manager, a deleted namespace never goes away.
    #[arg(long)]
    keep_namespaces: bool,
}

impl CleanArguments {
    /// Deletes the objects and prints the counts. It goes on after an error, so that one forbidden resource does
    /// not leave the nodes behind, and then returns the first.
    pub(super) async fn run(self, endpoint: &Endpoint) -> Result<(), CliError> {
        let mut first_error = None;
        let mut record = |resource: &str, result: Result<usize, RunError>| match result {
            Ok(deleted) => print_line(&format!("{resource}: {deleted} deleted")),
            Err(error) => {
                print_line(&format!("{resource}: failed"));
                first_error.get_or_insert(error);
            }
        };
        let forbidden = |path: &str| print_line(&format!("{path}: not checked, since you may not list it"));
        let mut progress = Progress::new();
        let deletion = Box::pin(endpoint.clean_fleet(forbidden));
        let deleted = progress.show_if_slow("deleting the objects of fleets", deletion).await;
        record("roles, bindings and other objects of fleets", deleted);
        for kind in ResourceKind::ALL {
            let step = format!("deleting {kind}");
            record(kind.plural(), progress.show_if_slow(&step, Box::pin(clean(endpoint, kind))).await);
        }
        if !self.keep_namespaces {
            record("namespaces", progress.show(NAMESPACES_STEP, Box::pin(clean_namespaces(endpoint))).await);
        }
        first_error.map_or(Ok(()), |error| Err(CliError::failed("bench clean", error)))
    }
}
