//! The rules of a role, and whether they allow a read.

use serde::Deserialize;
use serde_json::value::RawValue;

use super::MAX_DECISION_BYTES;
use crate::auth::review::attributes::Attributes;

/// The estimated overhead of one value of a rule.
const VALUE_BYTES: usize = 40;

/// The rules of one role that can allow a read of a resource.
#[derive(Debug, Default)]
pub(super) struct Rules {
    rules: Box<[Rule]>,
    bytes: usize,
}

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
    /// Rules that are too large for any decision are dropped.
    pub(super) fn parse(json: &str) -> Self {
        let rules: Vec<&RawValue> = serde_json::from_str(json).unwrap_or_default();
        let rules = rules.iter().filter_map(|rule| serde_json::from_str::<Rule>(rule.get()).ok());
        let is_read = |rule: &Rule| ["get", "list", "watch"].iter().any(|verb| covers(&rule.verbs, verb));
        let rules: Box<[Rule]> = rules.filter(is_read).collect();
        let bytes = rules.iter().map(Rule::bytes).sum();
        if bytes > MAX_DECISION_BYTES { Self::default() } else { Self { rules, bytes } }
    }

    /// The estimated size, which also bounds the time of [`Self::allow`].
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn allow(&self, read: &Attributes) -> bool {
        self.rules.iter().any(|rule| {
            covers(&rule.resources, read.resource())
                && covers(&rule.api_groups, read.group())
                && covers(&rule.verbs, read.verb)
                // Names have no wildcard.
                && (rule.resource_names.is_empty() || rule.resource_names.iter().any(|name| &**name == read.name()))
        })
    }
}

impl Rule {
    fn bytes(&self) -> usize {
        let lists = [&self.verbs, &self.api_groups, &self.resources, &self.resource_names];
        let values = lists.into_iter().flat_map(|values| values.iter());
        size_of::<Self>() + values.map(|value| VALUE_BYTES + value.len()).sum::<usize>()
    }
}

fn covers(values: &[Box<str>], requested: &str) -> bool {
    values.iter().any(|value| **value == *"*" || **value == *requested)
}
