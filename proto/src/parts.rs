//! Conversions of the parts that many messages share: mirror ids, slots, scopes, objects and statements. Each
//! function is named after the part that it reads; a `&'static str` parameter is the field name for errors.

use std::sync::Arc;

use bytes::Bytes;
use weir_core::interest::Scope;
use weir_core::message::{EventKind, ShardReadError, SnapshotStart};
use weir_core::mirror::{Format, Representation};
use weir_core::object::{ObjectError, ObjectSchema};
use weir_core::statement::{Event, SourceId, Statement};
use weir_core::window::Window;
use weir_core::{GroupVersionResource, MirrorId, Object, ObjectKey, ResourceVersion, SlotSet};

use crate::error::ProtocolError;
use crate::wire;

/// A set of slots of one mirror, as covered by a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorRange {
    /// The mirror.
    pub mirror: MirrorId,
    /// The slots.
    pub slots: SlotSet,
}

// === presence ===

pub(crate) fn required<T>(value: Option<T>, field: &'static str) -> Result<T, ProtocolError> {
    value.ok_or(ProtocolError::Missing(field))
}

/// Converts a repeated field, failing on the first invalid element.
pub(crate) fn convert_all<W, T>(
    values: Vec<W>,
    read: impl FnMut(W) -> Result<T, ProtocolError>,
) -> Result<Vec<T>, ProtocolError> {
    values.into_iter().map(read).collect()
}

pub(crate) fn text(value: &str, field: &'static str) -> Result<Arc<str>, ProtocolError> {
    if value.is_empty() { Err(ProtocolError::Missing(field)) } else { Ok(value.into()) }
}

pub(crate) fn key(value: &str, field: &'static str) -> Result<ObjectKey, ProtocolError> {
    if value.is_empty() {
        return Err(ProtocolError::Missing(field));
    }
    ObjectKey::parse(value).ok_or(ProtocolError::Invalid(field))
}

pub(crate) fn keys(values: Vec<String>, field: &'static str) -> Result<Vec<ObjectKey>, ProtocolError> {
    convert_all(values, |value| key(&value, field))
}

pub(crate) fn key_strings(keys: &[ObjectKey]) -> Vec<String> {
    keys.iter().map(ObjectKey::to_string).collect()
}

// === mirrors, slots, scopes ===

/// On the wire, a mirror of Tables is one of JSON metadata whose version has this suffix.
const TABLE_SUFFIX: &str = "+table";

impl From<&MirrorId> for wire::Mirror {
    fn from(mirror: &MirrorId) -> Self {
        let GroupVersionResource { group, version, resource } = &mirror.resource;
        let (encoding, suffix) = match mirror.representation {
            Representation::Objects(Format::Json) => (wire::Encoding::Json, ""),
            Representation::Objects(Format::Protobuf) => (wire::Encoding::Protobuf, ""),
            Representation::Metadata(Format::Json) => (wire::Encoding::JsonMetadata, ""),
            Representation::Metadata(Format::Protobuf) => (wire::Encoding::ProtobufMetadata, ""),
            Representation::Table => (wire::Encoding::JsonMetadata, TABLE_SUFFIX),
        };
        Self {
            group: group.to_string(),
            version: format!("{version}{suffix}"),
            resource: resource.to_string(),
            encoding: encoding.into(),
        }
    }
}

impl TryFrom<wire::Mirror> for MirrorId {
    type Error = ProtocolError;

    fn try_from(mirror: wire::Mirror) -> Result<Self, ProtocolError> {
        let representation = match wire::Encoding::try_from(mirror.encoding) {
            Ok(wire::Encoding::Json) => Representation::JSON,
            Ok(wire::Encoding::Protobuf) => Representation::PROTOBUF,
            Ok(wire::Encoding::JsonMetadata) => Representation::JSON_METADATA,
            Ok(wire::Encoding::ProtobufMetadata) => Representation::PROTOBUF_METADATA,
            Ok(wire::Encoding::Unspecified) => return Err(ProtocolError::Missing("mirror.encoding")),
            Err(_) => return Err(ProtocolError::Invalid("mirror.encoding")),
        };
        let (representation, version) = match mirror.version.strip_suffix(TABLE_SUFFIX) {
            Some(version) if representation == Representation::JSON_METADATA => {
                (Representation::Table, version)
            }
            Some(_) | None => (representation, mirror.version.as_str()),
        };
        let resource = GroupVersionResource {
            group: mirror.group.into(),
            version: text(version, "mirror.version")?,
            resource: text(&mirror.resource, "mirror.resource")?,
        };
        Ok(resource.mirrored_as(representation))
    }
}

pub(crate) fn mirror(mirror: Option<wire::Mirror>) -> Result<MirrorId, ProtocolError> {
    required(mirror, "mirror")?.try_into()
}

pub(crate) fn slots(slots: Option<wire::Slots>) -> Result<SlotSet, ProtocolError> {
    let bits = required(slots, "slots")?.bits;
    let bits = <&[u8; SlotSet::BYTES]>::try_from(&*bits).map_err(|_| ProtocolError::Invalid("slots.bits"))?;
    Ok(SlotSet::from_bits(bits))
}

impl From<&SlotSet> for wire::Slots {
    fn from(slots: &SlotSet) -> Self {
        Self { bits: slots.to_bits().to_vec().into() }
    }
}

impl From<&Scope> for wire::Scope {
    fn from(scope: &Scope) -> Self {
        let Scope { namespace, name } = scope;
        Self { namespace: namespace.as_deref().map(str::to_owned), name: name.as_deref().map(str::to_owned) }
    }
}

impl TryFrom<wire::Scope> for Scope {
    type Error = ProtocolError;

    fn try_from(scope: wire::Scope) -> Result<Self, ProtocolError> {
        let part = |value: Option<String>, field| match value {
            Some(value) if value.is_empty() => Err(ProtocolError::Invalid(field)),
            value => Ok(value.map(Arc::from)),
        };
        Ok(Self {
            namespace: part(scope.namespace, "scope.namespace")?,
            name: part(scope.name, "scope.name")?,
        })
    }
}

impl From<&SnapshotStart> for wire::Start {
    fn from(start: &SnapshotStart) -> Self {
        use wire::start::At;
        let at = match start {
            SnapshotStart::At(text) => At::From(text.to_string()),
            SnapshotStart::Behind(key) => At::After(key.to_string()),
        };
        Self { at: Some(at) }
    }
}

impl TryFrom<wire::Start> for SnapshotStart {
    type Error = ProtocolError;

    fn try_from(start: wire::Start) -> Result<Self, ProtocolError> {
        use wire::start::At;
        Ok(match required(start.at, "start.at")? {
            At::From(text) => Self::At(text.into()),
            At::After(after) => Self::Behind(key(&after, "start.after")?),
        })
    }
}

// === objects and statements ===

impl From<&Object> for wire::Object {
    fn from(object: &Object) -> Self {
        Self { key: object.key().to_string(), rv: object.rv().get(), content: object.bytes().clone() }
    }
}

/// Parses and validates an object. Its bytes are copied, so that it does not pin the message's buffer.
pub(crate) fn object(
    object: Option<wire::Object>,
    schema: &ObjectSchema,
) -> Result<Arc<Object>, ProtocolError> {
    checked_object(required(object, "object")?, |content| Object::parse(content, schema))
}

/// Like [`objects`], but the objects share the message's buffer.
pub(crate) fn shared_objects(
    objects: Vec<wire::Object>,
    schema: &ObjectSchema,
) -> Result<Vec<Arc<Object>>, ProtocolError> {
    convert_all(objects, |encoded| checked_object(encoded, |content| Object::parse_shared(content, schema)))
}

fn checked_object(
    object: wire::Object,
    parse: impl FnOnce(&Bytes) -> Result<Object, ObjectError>,
) -> Result<Arc<Object>, ProtocolError> {
    let wire::Object { key, rv, content } = object;
    if content.is_empty() {
        return Err(ProtocolError::Missing("object.content"));
    }
    let object = parse(&content).map_err(|_| ProtocolError::Invalid("object.content"))?;
    if object.key().as_str() != key {
        return Err(ProtocolError::Invalid("object.key"));
    }
    if object.rv().get() != rv {
        return Err(ProtocolError::Invalid("object.rv"));
    }
    Ok(Arc::new(object))
}

pub(crate) fn objects(
    objects: Vec<wire::Object>,
    schema: &ObjectSchema,
) -> Result<Vec<Arc<Object>>, ProtocolError> {
    convert_all(objects, |encoded| object(Some(encoded), schema))
}

pub(crate) fn wire_objects(objects: &[Arc<Object>]) -> Vec<wire::Object> {
    objects.iter().map(|object| wire::Object::from(&**object)).collect()
}

/// Builds a statement, checking that the events' revisions increase within the interval.
pub(crate) fn statement<E: Event>(
    source: u64,
    after: u64,
    to: u64,
    events: Vec<E>,
) -> Result<Statement<E>, ProtocolError> {
    let after = ResourceVersion::new(after);
    let to = ResourceVersion::new(to);
    Statement::new(SourceId(source), after, to, events)
        .map_err(|_| ProtocolError::Invalid("statement.events"))
}

pub(crate) fn event_kind(kind: i32) -> Result<EventKind, ProtocolError> {
    match wire::EventKind::try_from(kind) {
        Ok(wire::EventKind::Added) => Ok(EventKind::Added),
        Ok(wire::EventKind::Modified) => Ok(EventKind::Modified),
        Ok(wire::EventKind::Deleted) => Ok(EventKind::Deleted),
        Ok(wire::EventKind::Unspecified) => Err(ProtocolError::Missing("event.kind")),
        Err(_) => Err(ProtocolError::Invalid("event.kind")),
    }
}

impl From<EventKind> for wire::EventKind {
    fn from(kind: EventKind) -> Self {
        match kind {
            EventKind::Added => Self::Added,
            EventKind::Modified => Self::Modified,
            EventKind::Deleted => Self::Deleted,
        }
    }
}

// === windows ===

impl From<&Window> for wire::Window {
    fn from(window: &Window) -> Self {
        let Window { floor, frontier } = window;
        Self { floor: floor.get(), to: frontier.get() }
    }
}

impl TryFrom<wire::Window> for Window {
    type Error = ProtocolError;

    fn try_from(window: wire::Window) -> Result<Self, ProtocolError> {
        if window.floor > window.to {
            return Err(ProtocolError::Invalid("window.to"));
        }
        let floor = ResourceVersion::new(window.floor);
        let frontier = ResourceVersion::new(window.to);
        Ok(Self { floor, frontier })
    }
}

impl From<&ShardReadError> for wire::ReadError {
    fn from(error: &ShardReadError) -> Self {
        use wire::read_error::Reason;
        let reason = match error {
            ShardReadError::TooOld { floor } => Reason::TooOld(floor.get()),
            ShardReadError::NotReached { frontier } => Reason::NotReached(frontier.get()),
            ShardReadError::NotMine => Reason::NotMine(wire::Nothing {}),
            ShardReadError::Empty => Reason::Empty(wire::Nothing {}),
        };
        Self { reason: Some(reason) }
    }
}

impl TryFrom<wire::ReadError> for ShardReadError {
    type Error = ProtocolError;

    fn try_from(error: wire::ReadError) -> Result<Self, ProtocolError> {
        use wire::read_error::Reason;
        Ok(match required(error.reason, "error.reason")? {
            Reason::TooOld(floor) => Self::TooOld { floor: ResourceVersion::new(floor) },
            Reason::NotReached(frontier) => Self::NotReached { frontier: ResourceVersion::new(frontier) },
            Reason::NotMine(wire::Nothing {}) => Self::NotMine,
            Reason::Empty(wire::Nothing {}) => Self::Empty,
        })
    }
}
