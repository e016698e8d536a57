//! The encodings in which a mirror stores objects, and their media types.

/// The encoding in which a mirror stores objects. weir never transcodes: clients receive upstream's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MirrorEncoding {
    /// JSON or protobuf.
    pub format: Format,
    /// Full objects or metadata only.
    pub extent: Extent,
}

/// The serialization format of a mirror's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Format {
    /// `application/json`.
    Json,
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
}

/// Whether a mirror stores full objects or only their metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Extent {
    /// Full objects. Not available in protobuf for custom resources.
    Whole,
    /// `PartialObjectMetadata`.
    Metadata,
}

/// The form of a mirror's items. A mirror's ID spells it as an encoding and, for a Table, a suffix of the version.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Representation {
    /// Full objects.
    Objects(Format),
    /// `PartialObjectMetadata`.
    Metadata(Format),
    /// The rows of a Table, in JSON.
    Table,
}

impl MirrorEncoding {
    /// Full objects in JSON.
    pub const JSON: Self = Self { format: Format::Json, extent: Extent::Whole };
    /// Full objects in protobuf.
    pub const PROTOBUF: Self = Self { format: Format::Protobuf, extent: Extent::Whole };
    /// Metadata in JSON.
    pub const JSON_METADATA: Self = Self { format: Format::Json, extent: Extent::Metadata };
    /// Metadata in protobuf.
    pub const PROTOBUF_METADATA: Self = Self { format: Format::Protobuf, extent: Extent::Metadata };

    /// The encoding's name in logs and hashes. `None` for the default, full objects in JSON.
    pub fn name(self) -> Option<&'static str> {
        match self {
            Self { format: Format::Json, extent: Extent::Whole } => None,
            Self { format: Format::Protobuf, extent: Extent::Whole } => Some("protobuf"),
            Self { format: Format::Json, extent: Extent::Metadata } => Some("JSON, metadata only"),
            Self { format: Format::Protobuf, extent: Extent::Metadata } => Some("protobuf, metadata only"),
        }
    }

    /// The `Accept` header of an upstream list request.
    pub fn accept_list(self) -> String {
        Representation::from(self).accept_list()
    }

    /// The `Accept` header of an upstream watch request.
    pub fn accept_watch(self) -> String {
        Representation::from(self).accept_watch()
    }
}

impl From<MirrorEncoding> for Representation {
    fn from(encoding: MirrorEncoding) -> Self {
        match encoding.extent {
            Extent::Whole => Self::Objects(encoding.format),
            Extent::Metadata => Self::Metadata(encoding.format),
        }
    }
}

impl Representation {
    /// Whether field selectors can match more than the name and namespace.
    pub fn has_fields(self) -> bool {
        !matches!(self, Self::Metadata(_))
    }

    /// Whether the items are rows, which are stored converted and may be served only under columns that weir knows.
    pub fn has_columns(self) -> bool {
        self == Self::Table
    }

    /// Whether two lists at one revision have the same bytes. The ages in a Table follow the clock.
    pub fn is_repeatable(self) -> bool {
        self != Self::Table
    }

    pub(crate) fn accept_list(self) -> String {
        match self {
            Self::Objects(format) => format.media_type().to_owned(),
            Self::Metadata(format) => format.converted_to("PartialObjectMetadataList"),
            Self::Table => Format::Json.converted_to("Table"),
        }
    }

    pub(crate) fn accept_watch(self) -> String {
        match self {
            Self::Objects(format) => format.stream_media_type().to_owned(),
            Self::Metadata(format) => format.converted_to("PartialObjectMetadata"),
            Self::Table => self.accept_list(),
        }
    }
}

impl Format {
    fn converted_to(self, kind: &str) -> String {
        format!("{};as={kind};g=meta.k8s.io;v=v1", self.media_type())
    }

    /// The media type of lists and single objects.
    pub fn media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/vnd.kubernetes.protobuf",
        }
    }

    /// The media type of watch streams.
    pub fn stream_media_type(self) -> &'static str {
        match self {
            Self::Json => "application/json",
            Self::Protobuf => "application/vnd.kubernetes.protobuf;stream=watch",
        }
    }
}
