//! The encodings in which a mirror stores objects, and their media types.

/// The group and version parameters of a media type that requests metadata only.
const META_PARAMETERS: &str = "g=meta.k8s.io;v=v1";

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
        match self.extent {
            Extent::Whole => self.format.media_type().to_owned(),
            Extent::Metadata => {
                format!("{};as=PartialObjectMetadataList;{META_PARAMETERS}", self.format.media_type())
            }
        }
    }

    /// The `Accept` header of an upstream watch request.
    pub fn accept_watch(self) -> String {
        match self.extent {
            Extent::Whole => self.format.stream_media_type().to_owned(),
            Extent::Metadata => {
                format!("{};as=PartialObjectMetadata;{META_PARAMETERS}", self.format.media_type())
            }
        }
    }
}

impl Format {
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
