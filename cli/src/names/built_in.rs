//! The resources that are built into kube-apiserver, so that their names need no cluster.

use weir_core::policy::MirrorPolicy;
use weir_core::{GroupResource, GroupVersionResource};

use super::catalog::{ApiResource, Catalog};

const TABLE: &str = include_str!("built_in.tsv");

/// A line of the table.
struct Row {
    entry: ApiResource,
    /// `always`, `recent` or `gated`.
    served: &'static str,
}

/// All built-in resources.
pub(super) fn catalog() -> Catalog {
    Catalog { resources: rows().map(|row| row.entry).collect(), missing: Vec::new() }
}

/// The names of all built-in resources.
pub(crate) fn built_in_resources() -> impl Iterator<Item = GroupResource> {
    rows().map(|row| row.entry.resource)
}

/// Whether every supported release serves the resource. Where one does not, a custom resource may have its name.
pub(super) fn is_always_served(resource: &GroupResource) -> bool {
    rows().any(|row| row.entry.resource == *resource && row.served == "always")
}

/// The resources of a default apiserver that weir mirrors on demand, except Events, whose permission is granted apart.
pub(crate) fn mirrored_on_demand() -> impl Iterator<Item = GroupResource> {
    let watchable =
        rows().filter(|row| row.entry.can_watch && row.served != "gated" && !row.entry.resource.is_events());
    watchable.map(|row| row.entry.resource).filter(|GroupResource { group, resource }| {
        MirrorPolicy::default().allows(&GroupVersionResource::new(group, "", resource))
    })
}

fn rows() -> impl Iterator<Item = Row> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(parse)
}

fn parse(line: &'static str) -> Option<Row> {
    let cells: Vec<_> = line.split('\t').map(|cell| if cell == "-" { "" } else { cell }).collect();
    let [group, plural, kind, short_names, categories, watch, served] = cells[..] else { return None };
    let list = |cell: &str| -> Vec<String> { cell.split_terminator(',').map(str::to_owned).collect() };
    let entry = ApiResource {
        resource: GroupResource { group: group.into(), resource: plural.into() },
        version: None,
        singular: kind.to_lowercase(),
        kind: kind.to_lowercase(),
        short_names: list(short_names),
        categories: list(categories),
        can_watch: watch == "watch",
    };
    Some(Row { entry, served })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_table_is_a_row() {
        assert_eq!(rows().count(), TABLE.lines().filter(|line| !line.starts_with('#')).count());
        assert!(rows().all(|row| ["always", "recent", "gated"].contains(&row.served)));
    }
}
