//! Label selectors in normalized form.
//!
//! `=`, `==` and `in` become one operator, as do `!=` and `notin`, so that equivalent spellings compare equal
//! and their watchers share an interest. A missing label satisfies `notin`.

mod parser;
mod syntax;

use std::fmt;

/// A `labelSelector` that cannot be parsed, with its text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid labelSelector {0:?}; expected valid keys and values, in terms such as app=web,tier in (a,b)"
)]
pub struct LabelSelectorError(String);

/// A label selector. All requirements must match; an empty selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct LabelSelector {
    /// Sorted and deduplicated.
    requirements: Vec<LabelRequirement>,
}

/// A requirement on one label.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct LabelRequirement {
    key: String,
    operator: LabelOperator,
}

/// The operator and operands of a requirement.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LabelOperator {
    /// The label has one of these values, which are sorted, deduplicated and at least one.
    In(Vec<String>),
    /// The label is absent or has none of these values, which are sorted, deduplicated and at least one.
    NotIn(Vec<String>),
    /// The label is present.
    Exists,
    /// The label is absent.
    DoesNotExist,
    /// The label is an integer greater than this.
    GreaterThan(i64),
    /// The label is an integer less than this.
    LessThan(i64),
}

impl LabelSelector {
    /// The empty selector, which matches every object.
    pub const fn everything() -> Self {
        Self { requirements: Vec::new() }
    }

    /// Parses the `labelSelector` parameter.
    pub fn parse(text: &str) -> Result<Self, LabelSelectorError> {
        let mut requirements = parser::parse(text).ok_or_else(|| LabelSelectorError(text.to_owned()))?;
        requirements.sort();
        requirements.dedup();
        Ok(Self { requirements })
    }

    /// Whether the selector has no requirements.
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty()
    }

    /// The requirements, sorted by key.
    pub fn requirements(&self) -> &[LabelRequirement] {
        &self.requirements
    }

    /// Whether an object matches, given a lookup function for its labels. This runs per event and interest,
    /// so it must not allocate.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.requirements.iter().all(|requirement| requirement.accepts(label(&requirement.key)))
    }

    /// The single value that the selector requires for `key`, if any.
    pub fn exact(&self, key: &str) -> Option<&str> {
        self.requirements
            .iter()
            .filter(|requirement| requirement.key == key)
            .find_map(LabelRequirement::exact)
    }
}

impl fmt::Display for LabelSelector {
    /// Formats the canonical form, which parses to an equal selector.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, requirement) in self.requirements.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            requirement.fmt(f)?;
        }
        Ok(())
    }
}

impl LabelRequirement {
    pub(super) fn new(key: String, operator: LabelOperator) -> Self {
        Self { key, operator }
    }

    /// The label's key.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The operator and its operands.
    pub fn operator(&self) -> &LabelOperator {
        &self.operator
    }

    /// The single value that satisfies the requirement, if there is exactly one.
    pub fn exact(&self) -> Option<&str> {
        match &self.operator {
            LabelOperator::In(values) if values.len() == 1 => values.first().map(String::as_str),
            _ => None,
        }
    }

    /// Whether a label value satisfies the requirement. `None` means that the label is absent.
    pub(crate) fn accepts(&self, value: Option<&str>) -> bool {
        let number = || value?.parse::<i64>().ok();
        match &self.operator {
            LabelOperator::In(values) => value.is_some_and(|value| contains(values, value)),
            LabelOperator::NotIn(values) => value.is_none_or(|value| !contains(values, value)),
            LabelOperator::Exists => value.is_some(),
            LabelOperator::DoesNotExist => value.is_none(),
            LabelOperator::GreaterThan(bound) => number().is_some_and(|number| number > *bound),
            LabelOperator::LessThan(bound) => number().is_some_and(|number| number < *bound),
        }
    }
}

impl fmt::Display for LabelRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { key, operator } = self;
        match operator {
            LabelOperator::In(values) => match values.as_slice() {
                [value] => write!(f, "{key}={value}"),
                values => write!(f, "{key} in ({})", values.join(",")),
            },
            LabelOperator::NotIn(values) => match values.as_slice() {
                [value] => write!(f, "{key}!={value}"),
                values => write!(f, "{key} notin ({})", values.join(",")),
            },
            LabelOperator::Exists => f.write_str(key),
            LabelOperator::DoesNotExist => write!(f, "!{key}"),
            LabelOperator::GreaterThan(bound) => write!(f, "{key}>{bound}"),
            LabelOperator::LessThan(bound) => write!(f, "{key}<{bound}"),
        }
    }
}

fn contains(values: &[String], value: &str) -> bool {
    values.binary_search_by(|candidate| candidate.as_str().cmp(value)).is_ok()
}
