//! The resources that are built into kube-apiserver, so that their names need no cluster.

use crate::resource::GroupResource;

const TABLE: &str = include_str!("built_in.tsv");

/// A built-in resource, as discovery describes it.
#[derive(Debug)]
pub struct BuiltIn {
    /// The group and the plural.
    pub resource: GroupResource,
    /// The kind of its objects.
    pub kind: &'static str,
    /// Such as `po`.
    pub short_names: Vec<&'static str>,
    /// Such as `all`.
    pub categories: Vec<&'static str>,
    /// Whether it can be listed and watched.
    pub can_watch: bool,
    /// `always`, `recent` or `gated`.
    served: &'static str,
}

/// All built-in resources, in the order of their priority.
pub fn all() -> impl Iterator<Item = BuiltIn> {
    TABLE.lines().filter(|line| !line.starts_with('#')).filter_map(parse)
}

/// Whether every supported release serves the resource. Where one does not, a custom resource may have its name.
pub fn is_always_served(resource: &GroupResource) -> bool {
    all().any(|row| row.resource == *resource && row.served == "always")
}

/// Whether kube-apiserver has built-in resources in the group.
pub(crate) fn has_group(group: &str) -> bool {
    all().any(|row| &*row.resource.group == group)
}

/// The resources that can be listed and watched at an apiserver without feature gates.
pub(crate) fn watchable_by_default() -> impl Iterator<Item = GroupResource> {
    all().filter(|row| row.can_watch && row.served != "gated").map(|row| row.resource)
}

fn parse(line: &'static str) -> Option<BuiltIn> {
    let cells: Vec<_> = line.split('\t').map(|cell| if cell == "-" { "" } else { cell }).collect();
    let [group, plural, kind, short_names, categories, watch, served] = cells[..] else { return None };
    Some(BuiltIn {
        resource: GroupResource { group: group.into(), resource: plural.into() },
        kind,
        short_names: short_names.split_terminator(',').collect(),
        categories: categories.split_terminator(',').collect(),
        can_watch: watch == "watch",
        served,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_line_of_the_table_is_a_row() {
        assert_eq!(all().count(), TABLE.lines().filter(|line| !line.starts_with('#')).count());
        assert!(all().all(|row| ["always", "recent", "gated"].contains(&row.served)));
    }
}
