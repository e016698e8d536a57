//! Options of the list scenario and their command-line syntax.

use std::fmt;
use std::str::FromStr;

use super::Kind;
use crate::load::client::forms;

/// Settings for one list measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListSettings {
    /// The resource.
    pub kind: Kind,
    /// The subset to list.
    pub shape: Shape,
    /// The response encoding.
    pub form: Form,
    /// The consistency mode.
    pub version: Version,
    /// The action before each list.
    pub between: Between,
}

/// The subset of a collection to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// The whole collection.
    Full,
    /// The whole collection, in pages of this size.
    Paged(u32),
    /// Each namespace in turn.
    Namespace,
    /// The pods of each node in turn.
    Node,
    /// The pods of the same node each time, so that a proxy authorizes the request only once.
    SameNode,
    /// Each value of the `tier` label in turn; each matches 1 % of the objects.
    Label,
    /// Each of this many UID hash ranges in turn.
    Sharded(u32),
}

/// Response encoding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Form {
    /// JSON.
    Json,
    /// Protobuf.
    Protobuf,
    /// Metadata only, in JSON.
    Metadata,
    /// Metadata only, in protobuf.
    MetadataProtobuf,
}

/// Consistency mode of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    /// Must reflect every write acknowledged before the request.
    Consistent,
    /// Any revision, as with `resourceVersion=0`.
    Any,
    /// Exactly the newest known revision.
    Exact,
}

/// The action before each list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Between {
    /// Nothing.
    Nothing,
    /// A write to an object of the collection.
    Write,
}

/// Error for an unrecognized option value; it lists the valid ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of  {0}")]
pub struct Unknown(pub(crate) &'static str);

// === impl Form ===

impl Form {
    /// The `Accept` header for this encoding.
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
    fn shapes_round_trip_and_invalid_ones_are_rejected() {
        for text in ["full", "paged:500", "namespace", "node", "label", "sharded:16"] {
            assert_eq!(text.parse::<Shape>().unwrap().to_string(), text);
        }
        for text in ["", "paged", "paged:0", "sharded:x", "full:3", "all"] {
            assert!(text.parse::<Shape>().is_err(), "{text}");
        }
    }
}
