//! The representations in which a mirror stores objects, and their media types.

/// The serialization format of a mirror's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Format {
    /// `application/json`.
    Json,
    /// `application/vnd.kubernetes.protobuf`.
    Protobuf,
}

/// The form of a mirror's items. weir never transcodes: clients receive upstream's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum Representation {
    /// Full objects. Custom resources have none in protobuf.
    Objects(Format),
    /// `PartialObjectMetadata`.
    Metadata(Format),
    /// The rows of a Table, in JSON.
    Table,
}

impl Representation {
    /// Full objects in JSON.
    pub const JSON: Self = Self::Objects(Format::Json);
    /// Full objects in protobuf.
    pub const PROTOBUF: Self = Self::Objects(Format::Protobuf);
    /// Metadata in JSON.
    pub const JSON_METADATA: Self = Self::Metadata(Format::Json);
    /// Metadata in protobuf.
    pub const PROTOBUF_METADATA: Self = Self::Metadata(Format::Protobuf);

    /// The serialization format of the items.
    pub fn format(self) -> Format {
        match self {
            Self::Objects(format) | Self::Metadata(format) => format,
            Self::Table => Format::Json,
        }
    }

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

    /// The `Accept` header of an upstream list.
    pub fn accept_list(self) -> String {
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
