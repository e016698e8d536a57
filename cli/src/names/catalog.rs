//! A list of API resources in order of priority, and kubectl's rules for finding one by name.

use weir_core::policy::NamedResource;
use weir_core::{GroupResource, built_in};

/// The longest name for which a suggestion is computed. No DNS name is longer.
const MAX_NAME_LENGTH: usize = 253;

/// API resources. Where several have a name, the first wins.
#[derive(Debug)]
pub(super) struct Catalog {
    pub(super) resources: Vec<ApiResource>,
    /// The group versions whose discovery failed.
    pub(super) missing: Vec<String>,
}

/// A resource and its names, all in lower case.
#[derive(Debug)]
pub(super) struct ApiResource {
    pub(super) resource: GroupResource,
    /// `None` stands for any version.
    pub(super) version: Option<String>,
    pub(super) singular: String,
    pub(super) kind: String,
    pub(super) short_names: Vec<String>,
    pub(super) categories: Vec<String>,
    pub(super) can_watch: bool,
}

/// A resource that a name stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Match {
    pub(crate) named: NamedResource,
    /// Whether it can be listed and watched.
    pub(crate) can_watch: bool,
}

impl Catalog {
    /// All built-in resources.
    pub(super) fn built_in() -> Self {
        let owned = |names: Vec<&str>| names.into_iter().map(str::to_owned).collect();
        let resources = built_in::all().map(|row| ApiResource {
            resource: row.resource,
            version: None,
            singular: row.kind.to_lowercase(),
            kind: row.kind.to_lowercase(),
            short_names: owned(row.short_names),
            categories: owned(row.categories),
            can_watch: row.can_watch,
        });
        Self { resources: resources.collect(), missing: Vec::new() }
    }

    /// The resources that a lower-case name stands for: the members of a category such as `all`, or else one.
    pub(super) fn find(&self, name: &str) -> Vec<Match> {
        let members = self.members(name);
        if !members.is_empty() {
            return members;
        }
        let (word, rest) = split(name);
        let versioned =
            rest.split_once('.').and_then(|(version, group)| self.find_one(word, Some(version), group));
        versioned.or_else(|| self.find_one(word, None, rest)).into_iter().collect()
    }

    /// The members of a category that can be watched.
    pub(super) fn members(&self, category: &str) -> Vec<Match> {
        let is_member = |entry: &&ApiResource| entry.categories.iter().any(|own| own == category);
        let members = self.resources.iter().filter(is_member).filter(|entry| entry.can_watch);
        members.map(|entry| entry.matched(None)).collect()
    }

    /// The resource whose name is closest to a lower-case name, if a slip of the keyboard can explain it.
    pub(super) fn suggest(&self, name: &str) -> Option<GroupResource> {
        if name.len() > MAX_NAME_LENGTH {
            return None;
        }
        let (word, group) = split(name);
        let distances = self.resources.iter().filter_map(|entry| {
            let names = entry.full_names().into_iter().chain(entry.short_names.iter().map(String::as_str));
            let distance = names.map(|own| strsim::osa_distance(word, own)).min()?;
            let group_distance = match group {
                "" => 0,
                group => strsim::osa_distance(group, &entry.resource.group),
            };
            (distance <= 1 + word.len() / 6).then_some(([distance, group_distance], entry))
        });
        distances.min_by_key(|(distance, _)| *distance).map(|(_, entry)| entry.resource.clone())
    }

    pub(super) fn has_group(&self, group: &str) -> bool {
        self.resources.iter().any(|entry| &*entry.resource.group == group)
    }

    /// A whole group name goes before a prefix of one, and a full name before a short one. An empty `group`
    /// is a prefix of all groups.
    fn find_one(&self, word: &str, version: Option<&str>, group: &str) -> Option<Match> {
        let ranked = self.resources.iter().filter_map(|entry| {
            let is_short = !entry.full_names().contains(&word);
            let has_name = !is_short || entry.short_names.iter().any(|short| short == word);
            let is_prefix = !group.is_empty() && &*entry.resource.group != group;
            let fits = has_name && entry.resource.group.starts_with(group) && entry.has_version(version);
            fits.then_some(([is_prefix, is_short], entry))
        });
        ranked.min_by_key(|(rank, _)| *rank).map(|(_, entry)| entry.matched(version))
    }
}

impl ApiResource {
    fn full_names(&self) -> [&str; 3] {
        [&*self.resource.resource, self.singular.as_str(), self.kind.as_str()]
    }

    fn has_version(&self, version: Option<&str>) -> bool {
        match (version, &self.version) {
            (None, _) => true,
            (Some(version), Some(own)) => own == version,
            (Some(version), None) => is_version(version),
        }
    }

    fn matched(&self, version: Option<&str>) -> Match {
        let named = NamedResource { resource: self.resource.clone(), version: version.map(Into::into) };
        Match { named, can_watch: self.can_watch }
    }
}

/// Whether a label has the form of a built-in version, such as `v1` or `v2beta1`.
pub(super) fn is_version(label: &str) -> bool {
    let number = label.strip_prefix('v').unwrap_or_default();
    number.starts_with(|c: char| c.is_ascii_digit()) && number.chars().all(|c| c.is_ascii_alphanumeric())
}

/// Splits at the first dot.
pub(super) fn split(name: &str) -> (&str, &str) {
    name.split_once('.').unwrap_or((name, ""))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Resources as `plural.group`, version, singular and short name.
    fn catalog(resources: &[[&str; 4]]) -> Catalog {
        let resources = resources.iter().map(|&[name, version, singular, short]| ApiResource {
            resource: GroupResource::parse(name),
            version: Some(version.to_owned()),
            singular: singular.to_owned(),
            kind: format!("{singular}kind"),
            short_names: vec![short.to_owned()],
            categories: Vec::new(),
            can_watch: true,
        });
        Catalog { resources: resources.collect(), missing: Vec::new() }
    }

    #[test]
    fn priority_decides_only_between_equally_good_matches() {
        let catalog = catalog(&[
            ["tanks.farm.example.com", "v2", "tank", "pump"],
            ["tanks.farm.example", "v1", "tank", "tk"],
            ["pumps.farm.example", "v1alpha1", "pump", "pm"],
            ["valves.v1.farm.example", "v3", "valve", "vl"],
        ]);
        for (name, expected, version) in [
            ("tank", "tanks.farm.example.com", None),
            ("tankkind", "tanks.farm.example.com", None),
            ("tanks.farm", "tanks.farm.example.com", None),
            ("tanks.farm.example", "tanks.farm.example", None),
            ("tanks.v1.farm.example", "tanks.farm.example", Some("v1")),
            ("tk.farm", "tanks.farm.example", None),
            ("pump", "pumps.farm.example", None),
            ("valves.v1.farm.example", "valves.v1.farm.example", None),
        ] {
            let named =
                NamedResource { resource: GroupResource::parse(expected), version: version.map(Into::into) };
            assert_eq!(catalog.find(name), [Match { named, can_watch: true }], "{name}");
        }
        for name in ["tanks.v2", "tanks.v9.farm.example", "tanks.example", "tan", "", ".", "tanks/status"] {
            assert!(catalog.find(name).is_empty(), "{name}");
        }
    }

    #[test]
    fn a_suggestion_is_close_and_prefers_the_named_group() {
        let catalog = catalog(&[["tanks.a.test", "v1", "tank", "tk"], ["tanks.b.test", "v1", "tank", "tk"]]);
        let suggest = |name: &str| catalog.suggest(name).map(|resource| resource.to_string());
        assert_eq!(suggest("tnaks").as_deref(), Some("tanks.a.test"));
        assert_eq!(suggest("tanks.b.tset").as_deref(), Some("tanks.b.test"));
        assert_eq!(suggest("pumps"), None);
    }
}
