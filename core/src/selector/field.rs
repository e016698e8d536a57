//! Parses `fieldSelector` with kube-apiserver's grammar.
//!
//! Nothing is trimmed: a space is part of the adjacent label or value. Terms are sorted as strings before
//! they are parsed, which determines the term that [`FieldSelector::exact`] finds.

use std::fmt;

/// An unresolved field selector. All terms must match; an empty selector matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct FieldSelector {
    requirements: Vec<FieldRequirement>,
}

/// One term of a field selector.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FieldRequirement {
    /// The field label as the client wrote it.
    pub label: String,
    /// The comparison.
    pub operator: FieldOperator,
    /// The unescaped value.
    pub value: String,
}

/// The operator of a field selector term.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum FieldOperator {
    /// `=` or `==`.
    Equals,
    /// `!=`.
    NotEquals,
}

/// A `fieldSelector` that cannot be parsed, with its first invalid term.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "invalid fieldSelector term {0:?}; expected field=value or field!=value, with a backslash before each \
     backslash, comma and = in the value"
)]
pub struct FieldSelectorError(String);

impl FieldSelector {
    /// The empty selector, which matches every object.
    pub const fn everything() -> Self {
        Self { requirements: Vec::new() }
    }

    /// Parses the `fieldSelector` parameter.
    pub fn parse(text: &str) -> Result<Self, FieldSelectorError> {
        let mut texts = split_terms(text);
        texts.sort_unstable();
        let mut terms = Vec::new();
        for term in texts.into_iter().filter(|term| !term.is_empty()) {
            let invalid = || FieldSelectorError(term.to_owned());
            let (label, operator, value) = split_term(term).ok_or_else(invalid)?;
            let value = unescape(value).ok_or_else(invalid)?;
            // kube-apiserver drops a term whose label and value are both empty.
            if !(label.is_empty() && value.is_empty()) {
                terms.push(FieldRequirement { label: label.to_owned(), operator, value });
            }
        }
        Ok(Self { requirements: terms })
    }

    /// The selector `label=value`.
    pub fn equals(label: &str, value: &str) -> Self {
        let term = FieldRequirement {
            label: label.to_owned(),
            operator: FieldOperator::Equals,
            value: value.to_owned(),
        };
        Self { requirements: vec![term] }
    }

    /// Whether the selector has no terms.
    pub fn is_everything(&self) -> bool {
        self.requirements.is_empty()
    }

    /// The terms, sorted by their original text.
    pub fn requirements(&self) -> &[FieldRequirement] {
        &self.requirements
    }

    /// The value of the first equality term on `label`, if any.
    pub fn exact(&self, label: &str) -> Option<&str> {
        let is_exact =
            |term: &&FieldRequirement| term.label == label && term.operator == FieldOperator::Equals;
        self.requirements.iter().find(is_exact).map(|term| term.value.as_str())
    }
}

impl fmt::Display for FieldSelector {
    /// Formats the selector in kube-apiserver's canonical form.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, term) in self.requirements.iter().enumerate() {
            if index > 0 {
                f.write_str(",")?;
            }
            term.fmt(f)?;
        }
        Ok(())
    }
}

impl fmt::Display for FieldRequirement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { label, operator, value } = self;
        write!(f, "{label}{operator}")?;
        for character in value.chars() {
            if matches!(character, '\\' | ',' | '=') {
                f.write_str("\\")?;
            }
            write!(f, "{character}")?;
        }
        Ok(())
    }
}

impl FieldOperator {
    /// Whether a field's `value` satisfies the operator with the term's value, `expected`.
    pub fn holds(self, value: &str, expected: &str) -> bool {
        match self {
            Self::Equals => value == expected,
            Self::NotEquals => value != expected,
        }
    }
}

impl fmt::Display for FieldOperator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Equals => "=",
            Self::NotEquals => "!=",
        })
    }
}

/// Splits at each unescaped comma.
fn split_terms(text: &str) -> Vec<&str> {
    let mut is_escaped = false;
    text.split(|character| {
        let was_escaped = is_escaped;
        is_escaped = !was_escaped && character == '\\';
        character == ',' && !was_escaped
    })
    .collect()
}

/// Splits at the first operator.
fn split_term(term: &str) -> Option<(&str, FieldOperator, &str)> {
    let equals = term.find('=')?;
    let label = &term[..equals];
    let value = &term[equals + 1..];
    if let Some(label) = label.strip_suffix('!') {
        return Some((label, FieldOperator::NotEquals, value));
    }
    Some((label, FieldOperator::Equals, value.strip_prefix('=').unwrap_or(value)))
}

/// `None` unless a backslash precedes exactly the special characters.
fn unescape(text: &str) -> Option<String> {
    let mut value = String::with_capacity(text.len());
    let mut characters = text.chars();
    while let Some(character) = characters.next() {
        value.push(match character {
            '\\' => characters.next().filter(|escaped| matches!(escaped, '\\' | ',' | '='))?,
            ',' | '=' => return None,
            plain => plain,
        });
    }
    Some(value)
}
