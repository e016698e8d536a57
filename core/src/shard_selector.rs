//! The `shardSelector` parameter, which selects objects by ranges of a field's hash.
//!
//! The selector is a CEL expression that is parsed but never evaluated, so parentheses and even receivers
//! around the `shardRange` calls are accepted and ignored. Unlike kube-apiserver, weir accepts bounds with
//! fewer than 16 digits, which is how the API reference writes them, and the field
//! `object.metadata.controllerUID`.

mod cel;
mod lexer;
mod parser;
mod walk;

use std::fmt;

use crate::hash::HashRange;

pub use cel::CelError;

const CONTROLLER_UID: &str = "object.metadata.controllerUID";

/// Hash ranges over one field. An object matches if the field's hash is in any of them.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ShardSelector {
    key: Key,
    ranges: Vec<HashRange>,
}

/// A field that a selector can name. [`ShardField`] has only those of kube-apiserver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Key {
    Own(ShardField),
    ControllerUid,
}

/// The field that is hashed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ShardField {
    /// `object.metadata.uid`.
    Uid,
    /// `object.metadata.namespace`, which is empty for cluster-scoped objects.
    Namespace,
}

/// One of the two bounds of a range, for error messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// The inclusive start.
    Start,
    /// The exclusive end.
    End,
}

/// An invalid `shardSelector`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ShardSelectorError {
    /// The query parameter's URL encoding is invalid.
    #[error("the query pair cannot be decoded")]
    Undecodable,
    /// The selector is only whitespace.
    #[error("empty shard selector is not allowed; omit the parameter for unfiltered lists")]
    Empty,
    /// The selector is not valid CEL.
    #[error("CEL parse error: {0}")]
    Cel(#[from] CelError),
    /// A function or operator other than `shardRange` and `||`.
    #[error("unsupported function {0:?}; only shardRange() and || are allowed")]
    Function(String),
    /// An expression that is not a call.
    #[error("unexpected expression kind {0}; expected shardRange() call or || operator")]
    Kind(u8),
    /// `shardRange` does not have exactly three arguments.
    #[error("shardRange() requires exactly 3 arguments, got {0}")]
    Arguments(usize),
    /// The first argument is not a field path.
    #[error(
        "shardRange() first argument: expected field path (e.g. object.metadata.uid), got expression kind {0}"
    )]
    NoPath(u8),
    /// The field path is unsupported.
    #[error("unsupported field path {0:?}; supported: object.metadata.uid, object.metadata.namespace")]
    Path(String),
    /// A bound is not a literal.
    #[error("{0} must be a string literal (e.g. '0xff'), got expression kind {1}")]
    NoLiteral(Bound, u8),
    /// A bound is a non-string literal.
    #[error("{0} must be a string literal, got {1}")]
    NoText(Bound, &'static str),
    /// A bound lacks the `0x` prefix.
    #[error("{0} must have '0x' prefix, got {1:?}")]
    NoPrefix(Bound, String),
    /// A bound has no digits after `0x`.
    #[error("{0}: hex value is required after '0x'")]
    NoDigits(Bound),
    /// A bound has more than 17 digits.
    #[error("{}: hex value too long ({} chars, max 17): {:?}", .0, .1.len(), .1)]
    TooLong(Bound, String),
    /// A bound has a character that is not a lowercase hex digit.
    #[error("{}: invalid hex character {:?} in {:?}", .0, .1.to_string(), .2)]
    Digit(Bound, char, String),
    /// A bound has 17 digits but is not 2^64.
    #[error("{0}: 17-digit hex value must be '0x10000000000000000' (2^64), got {1:?}")]
    Beyond(Bound, String),
    /// A range's start is not less than its end.
    #[error("shard range start {} must be less than end {}", Hex(*.0), Hex(*.1))]
    EmptyRange(u128, u128),
    /// The ranges use different fields. Two equal values mean that field and `object.metadata.controllerUID`.
    #[error("all shard ranges must use the same field, got {:?} and {:?}", .0.path(), other_path(*.0, *.1))]
    MixedFields(ShardField, ShardField),
}

/// Formats a bound in canonical form: `0x` and at least 16 digits.
struct Hex(u128);

impl ShardSelector {
    /// Parses the `shardSelector` parameter.
    pub fn parse(text: &str) -> Result<Self, ShardSelectorError> {
        let text = text.trim();
        if text.is_empty() {
            return Err(ShardSelectorError::Empty);
        }
        walk::walk(&parser::parse(text)?)
    }

    /// The field that is hashed. It is the controlling owner's if [`Self::is_by_controller`].
    pub fn field(&self) -> ShardField {
        match self.key {
            Key::Own(field) => field,
            Key::ControllerUid => ShardField::Uid,
        }
    }

    /// Whether the field is `object.metadata.controllerUID`: the UID in the owner reference with
    /// `controller: true`, or else the object's own. kube-apiserver rejects that field.
    pub fn is_by_controller(&self) -> bool {
        self.key == Key::ControllerUid
    }

    /// Whether the field is `object.metadata.uid`, so that the ranges determine the slots of all matches.
    pub fn is_by_own_uid(&self) -> bool {
        self.key == Key::Own(ShardField::Uid)
    }

    /// The ranges, in input order. There is at least one, and they may overlap.
    pub fn ranges(&self) -> &[HashRange] {
        &self.ranges
    }

    /// Whether any range contains `hash`.
    pub fn matches(&self, hash: u64) -> bool {
        self.ranges.iter().any(|range| range.contains(hash))
    }
}

impl fmt::Display for ShardSelector {
    /// Formats the canonical form, as in `metadata.shardInfo.selector`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, range) in self.ranges.iter().enumerate() {
            if index > 0 {
                f.write_str(" || ")?;
            }
            let start = Hex(range.start().into());
            let end = Hex(range.end());
            write!(f, "shardRange({}, '{start}', '{end}')", self.key.path())?;
        }
        Ok(())
    }
}

impl ShardField {
    /// The field path as written in a selector.
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::Uid => "object.metadata.uid",
            Self::Namespace => "object.metadata.namespace",
        }
    }
}

impl Key {
    fn path(self) -> &'static str {
        match self {
            Self::Own(field) => field.path(),
            Self::ControllerUid => CONTROLLER_UID,
        }
    }
}

/// The second path in the message of [`ShardSelectorError::MixedFields`].
fn other_path(first: ShardField, second: ShardField) -> &'static str {
    if first == second { CONTROLLER_UID } else { second.path() }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Start => "hexStart",
            Self::End => "hexEnd",
        })
    }
}

impl fmt::Display for Hex {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:#018x}", self.0)
    }
}
