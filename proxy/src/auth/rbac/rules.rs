//! The rules of a role, and whether they allow a read.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::auth::attributes::Attributes;

/// The rules of one role that can allow a read of a resource.
#[derive(Debug)]
pub(super) struct Rules(Box<[Rule]>);

/// An unknown field may restrict a rule, so such a rule allows nothing here. That also drops the rules for
/// non-resource URLs.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
struct Rule {
    verbs: Box<[Box<str>]>,
    api_groups: Box<[Box<str>]>,
    resources: Box<[Box<str>]>,
    resource_names: Box<[Box<str>]>,
}

impl Rules {
    /// Parses the JSON of a role's `rules`. An aggregated role has those that its controller has stored.
    pub(super) fn parse(json: &str) -> Self {
        let rules: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        let rules = rules.iter().filter_map(|rule| serde_json::from_str::<Rule>(rule.get()).ok());
        let is_read = |rule: &Rule| ["get", "list", "watch"].iter().any(|verb| covers(&rule.verbs, verb));
        Self(rules.filter(is_read).collect())
    }

    pub(super) fn allow(&self, read: &Attributes) -> bool {
        self.0.iter().any(|rule| {
            covers(&rule.resources, &read.resource)
                && covers(&rule.api_groups, &read.group)
                && covers(&rule.verbs, read.verb)
                // Names have no wildcard.
                && (rule.resource_names.is_empty() || rule.resource_names.contains(&read.name))
        })
    }
}

fn covers(values: &[Box<str>], requested: &str) -> bool {
    values.iter().any(|value| **value == *"*" || **value == *requested)
}
