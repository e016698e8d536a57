//! `weir bench lists`: a row for each combination of shape, form and freshness.

use clap::Args;
use weir_bench::collection::ResourceKind;
use weir_bench::lists::{BeforeList, ListConsistency, ListEncoding, ListSettings, ListShape};
use weir_bench::measure::Scenario;
use weir_bench::schedule::Plan;

use super::arguments::PlanArguments;

/// Arguments of `weir bench lists`.
#[derive(Debug, Args)]
pub(super) struct ListArguments {
    /// Resource to list: pods, configmaps, secrets, services or nodes.
    #[arg(long, value_name = "KIND", default_value = "pods")]
    kind: ResourceKind,
    /// Subsets to list, one row each: full, paged:N, namespace, node, same-node, label, sharded:N.
    #[arg(long, value_name = "SHAPE,…", value_delimiter = ',', default_value = "full")]
    shape: Vec<ListShape>,
    /// Response encodings, one row each: json, protobuf, metadata, metadata-protobuf.
    #[arg(long, value_name = "FORM,…", value_delimiter = ',', default_value = "json")]
    form: Vec<ListEncoding>,
    /// Consistency modes, one row each: consistent (no resourceVersion), any (resourceVersion=0), exact.
    #[arg(long, value_name = "FRESHNESS,…", value_delimiter = ',', default_value = "consistent")]
    freshness: Vec<ListConsistency>,
    /// Update an object before each list, which defeats response caching. A consistent list must contain the
    /// update, and its latency includes it.
    #[arg(long)]
    write_between: bool,
    #[command(flatten)]
    plan: PlanArguments,
}

impl ListArguments {
    /// A measurement for each row.
    pub(super) fn scenarios(&self) -> (Vec<Scenario>, Vec<Plan>) {
        (self.rows().into_iter().map(Scenario::Lists).collect(), self.plan.plans())
    }

    fn rows(&self) -> Vec<ListSettings> {
        let kind = self.kind;
        let mut rows = Vec::new();
        let between = if self.write_between { BeforeList::Write } else { BeforeList::Nothing };
        for shape in self.shape.iter().copied() {
            for form in self.form.iter().copied() {
                let row = |version: &ListConsistency| ListSettings {
                    kind,
                    shape,
                    form,
                    version: *version,
                    between,
                };
                rows.extend(self.freshness.iter().map(row));
            }
        }
        rows
    }
}
