//! What lists can be asked for, in the words of the command line.

use std::fmt;
use std::str::FromStr;

use super::Kind;
use crate::load::client::forms;

/// One row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListSettings {
    /// Of what kind.
    pub kind: Kind,
    /// Which part.
    pub shape: Shape,
    /// In which form.
    pub form: Form,
    /// How fresh.
    pub version: Version,
    /// What happens before each.
    pub between: Between,
}

/// Which part of a collection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// All of it.
    Full,
    /// All of it, so many at a time.
    Paged(u32),
    /// One namespace after the other.
    Namespace,
    /// The pods of one node after the other.
    Node,
    /// The pods of the same node each time, so that a proxy has to judge the request once only.
    SameNode,
    /// The objects with one value of a label that 1 % has, after the other.
    Label,
    /// One of so many ranges of uids after the other.
    Sharded(u32),
}

/// The form of answers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// JSON.
    Json,
    /// Protobuf.
    Protobuf,
    /// Metadata only, in JSON.
    Metadata,
    /// The same in protobuf.
    MetadataProtobuf,
}

/// How fresh answers have to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// They contain every write that was acknowledged before.
    Consistent,
    /// Whatever the server has: resourceVersion=0.
    Any,
    /// The newest revision that is known, exactly.
    Exact,
}

/// What happens before each list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Between {
    /// Nothing.
    Nothing,
    /// A write to an object of the collection.
    Write,
}

/// No word for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("one of {0}")]
pub struct Unknown(pub(crate) &'static str);

// === impl Form ===

impl Form {
    /// What is accepted.
    pub(super) fn accept(self) -> &'static str {
        match self {
            Self::Json => forms::JSON,
            Self::Protobuf => forms::PROTOBUF,
            Self::Metadata => forms::METADATA,
            Self::MetadataProtobuf => forms::METADATA_PROTOBUF,
        }
    }
}

impl FromStr for Form {
    type Err = Unknown;

    fn from_str(text: &str) -> Result<Self, Unknown> {
        match text {
            "json" => Ok(Self::Json),
            "protobuf" => Ok(Self::Protobuf),
            "metadata" => Ok(Self::Metadata),
            "metadata-protobuf" => Ok(Self::MetadataProtobuf),
            _ => Err(Unknown("json, protobuf, metadata, metadata-protobuf")),
        }
    }
}

// === impl Version ===

impl FromStr for Version {
    type Err = Unknown;

    fn from_str(text: &str) -> Result<Self, Unknown> {
        match text {
            "consistent" => Ok(Self::Consistent),
            "any" => Ok(Self::Any),
            "exact" => Ok(Self::Exact),
            _ => Err(Unknown("consistent, any, exact")),
        }
    }
}

// === impl Shape ===

impl FromStr for Shape {
    type Err = Unknown;

    fn from_str(text: &str) -> Result<Self, Unknown> {
        const WORDS: Unknown = Unknown("full, paged:N, namespace, node, same-node, label, sharded:N");
        let (word, number) = text.split_once(':').unwrap_or((text, ""));
        let number = || number.parse::<u32>().ok().filter(|number| *number > 0).ok_or(WORDS);
        match word {
            "paged" => number().map(Self::Paged),
            "sharded" => number().map(Self::Sharded),
            _ if text.contains(':') => Err(WORDS),
            "full" => Ok(Self::Full),
            "namespace" => Ok(Self::Namespace),
            "node" => Ok(Self::Node),
            "same-node" => Ok(Self::SameNode),
            "label" => Ok(Self::Label),
            _ => Err(WORDS),
        }
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Full => f.write_str("full"),
            Self::Paged(limit) => write!(f, "paged:{limit}"),
            Self::Namespace => f.write_str("namespace"),
            Self::Node => f.write_str("node"),
            Self::SameNode => f.write_str("same-node"),
            Self::Label => f.write_str("label"),
            Self::Sharded(of) => write!(f, "sharded:{of}"),
        }
    }
}

// === impl ListSettings ===

impl fmt::Display for ListSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = match self.form {
            Form::Json => "json",
            Form::Protobuf => "protobuf",
            Form::Metadata => "metadata",
            Form::MetadataProtobuf => "metadata-protobuf",
        };
        let version = match self.version {
            Version::Consistent => "consistent",
            Version::Any => "any",
            Version::Exact => "exact",
        };
        write!(f, "{} {} {form} {version}", self.kind, self.shape)?;
        match self.between {
            Between::Nothing => Ok(()),
            Between::Write => f.write_str(", writes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_are_what_they_say() {
        for text in ["full", "paged:500", "namespace", "node", "label", "sharded:16"] {
            assert_eq!(text.parse::<Shape>().unwrap().to_string(), text);
        }
        for text in ["", "paged", "paged:0", "sharded:x", "full:3", "all"] {
            assert!(text.parse::<Shape>().is_err(), "{text}");
        }
    }
}
