//! Options of the list scenario and their command-line syntax.

use std::fmt;
use std::str::FromStr;

use super::ResourceKind;
use crate::client::media_types;

/// Settings for one list measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListSettings {
    /// The resource.
    pub kind: ResourceKind,
    /// The subset to list.
    pub shape: ListShape,
    /// The response encoding.
    pub form: ListEncoding,
    /// The consistency mode.
    pub version: ListConsistency,
    /// The action before each list.
    pub between: BeforeList,
}

/// The subset of a collection to list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListShape {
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
pub enum ListEncoding {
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
pub enum ListConsistency {
    /// Must reflect every write acknowledged before the request.
    Consistent,
    /// Any revision, as with `resourceVersion=0`.
    Any,
    /// Exactly the newest known revision.
    Exact,
}

/// The action before each list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BeforeList {
    /// Nothing.
    Nothing,
    /// A write to an object of the collection.
    Write,
}

/// Error for an unrecognized option value; it lists the valid ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of  {0}")]
pub struct UnknownValue(pub(crate) &'static str);

impl ListEncoding {
    /// The `Accept` header for this encoding.
    pub(super) fn accept(self) -> &'static str {
        match self {
            Self::Json => media_types::JSON,
            Self::Protobuf => media_types::PROTOBUF,
            Self::Metadata => media_types::METADATA,
            Self::MetadataProtobuf => media_types::METADATA_PROTOBUF,
        }
    }
}

impl FromStr for ListEncoding {
    type Err = UnknownValue;

    fn from_str(text: &str) -> Result<Self, UnknownValue> {
        match text {
            "json" => Ok(Self::Json),
            "protobuf" => Ok(Self::Protobuf),
            "metadata" => Ok(Self::Metadata),
            "metadata-protobuf" => Ok(Self::MetadataProtobuf),
            _ => Err(UnknownValue("json, protobuf, metadata, metadata-protobuf")),
        }
    }
}

impl FromStr for ListConsistency {
    type Err = UnknownValue;

    fn from_str(text: &str) -> Result<Self, UnknownValue> {
        match text {
            "consistent" => Ok(Self::Consistent),
            "any" => Ok(Self::Any),
            "exact" => Ok(Self::Exact),
            _ => Err(UnknownValue("consistent, any, exact")),
        }
    }
}

impl FromStr for ListShape {
    type Err = UnknownValue;

    fn from_str(text: &str) -> Result<Self, UnknownValue> {
        const WORDS: UnknownValue =
            UnknownValue("full, paged:N, namespace, node, same-node, label, sharded:N");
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

impl fmt::Display for ListShape {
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

impl fmt::Display for ListSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let form = match self.form {
            ListEncoding::Json => "json",
            ListEncoding::Protobuf => "protobuf",
            ListEncoding::Metadata => "metadata",
            ListEncoding::MetadataProtobuf => "metadata-protobuf",
        };
        let version = match self.version {
            ListConsistency::Consistent => "consistent",
            ListConsistency::Any => "any",
            ListConsistency::Exact => "exact",
        };
        write!(f, "{} {} {form} {version}", self.kind, self.shape)?;
        match self.between {
            BeforeList::Nothing => Ok(()),
            BeforeList::Write => f.write_str(", writes"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shapes_round_trip_and_invalid_ones_are_rejected() {
        for text in ["full", "paged:500", "namespace", "node", "label", "sharded:16"] {
            assert_eq!(text.parse::<ListShape>().unwrap().to_string(), text);
        }
        for text in ["", "paged", "paged:0", "sharded:x", "full:3", "all"] {
            assert!(text.parse::<ListShape>().is_err(), "{text}");
        }
    }
}
