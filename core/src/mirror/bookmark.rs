//! Builds the objects of bookmark events from a per-kind template.

use std::sync::Arc;

use bytes::Bytes;

use super::{Format, JsonLayout, MirrorSpec};
use crate::object::message;
use crate::protobuf::Message;
use crate::resource_version::ResourceVersion;

/// A kind's bookmark object as upstream serializes it, split at the resourceVersion. It is captured instead
/// of generated because bookmarks of built-in kinds include the zero values of the kind's fields.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BookmarkTemplate {
    /// In an `Arc` because every watch clones the template.
    plain: Arc<SplitObject>,
    end: Arc<SplitObject>,
}

/// An encoded object, split at its resourceVersion. In protobuf, `head` also contains the lengths of the
/// enclosing messages and ends with the length of the resourceVersion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SplitObject {
    /// The bytes before the resourceVersion.
    pub head: Bytes,
    /// The bytes after the resourceVersion.
    pub tail: Bytes,
}

/// The annotation on the bookmark that ends the initial events.
const END_ANNOTATION: &str = "k8s.io/initial-events-end";
/// The annotation as a JSON map entry.
const END_ENTRY: &str = r#""k8s.io/initial-events-end":"true""#;

impl BookmarkTemplate {
    /// Builds a template from the object of an initial-events-end bookmark. Returns `None` for any other
    /// object.
    pub fn of_end_bookmark(object: &[u8], format: Format) -> Option<Self> {
        match format {
            Format::Json => {
                let object = std::str::from_utf8(object).ok()?;
                let plain = without_end_annotation(object)?;
                Some(Self::from_parts(SplitObject::from_json(&plain)?, SplitObject::from_json(object)?))
            }
            Format::Protobuf => {
                let plain = message::without_annotation(object, END_ANNOTATION).ok()??;
                Some(Self::from_parts(
                    SplitObject::from_protobuf(&plain)?,
                    SplitObject::from_protobuf(object)?,
                ))
            }
        }
    }

    /// Rebuilds a template from [`Self::plain_parts`] and [`Self::end_parts`].
    pub fn from_parts(plain: SplitObject, end: SplitObject) -> Self {
        Self { plain: Arc::new(plain), end: Arc::new(end) }
    }

    /// Generates a metadata-only template, for when upstream has sent no bookmark. All clients accept it.
    pub fn composed(spec: &MirrorSpec) -> Self {
        match spec.id.representation.format() {
            Format::Json => Self::composed_json(spec),
            Format::Protobuf => {
                let metadata = (1..=5).fold(Message::default(), |metadata, field| metadata.text(field, ""));
                let plain = metadata.text(6, "0").number(7, 0).text(8, "");
                let annotation = Message::default().text(1, END_ANNOTATION).text(2, "true");
                let end = plain.clone().nested(12, &annotation);
                let [plain, end] =
                    [plain, end].map(|metadata| Message::default().nested(1, &metadata).into_bytes());
                // Cannot fail: both objects have metadata.
                let split = |object: &[u8]| SplitObject::from_protobuf(object).unwrap_or_default();
                Self::from_parts(split(&plain), split(&end))
            }
        }
    }

    fn composed_json(spec: &MirrorSpec) -> Self {
        let kind = &spec.kind;
        let api_version = spec.api_version();
        let type_meta = match spec.layout() {
            JsonLayout::Struct | JsonLayout::Metadata => {
                format!(r#""kind":"{kind}","apiVersion":"{api_version}""#)
            }
            JsonLayout::Alphabetical => format!(r#""apiVersion":"{api_version}","kind":"{kind}""#),
        };
        let version = r#""resourceVersion":""#;
        let annotation = format!(r#""annotations":{{{END_ENTRY}}}"#);
        let head = format!(r#"{{{type_meta},"metadata":{{"#);
        let plain = SplitObject::new(format!("{head}{version}"), r#""}}"#.to_owned());
        let end = if spec.layout() == JsonLayout::Alphabetical {
            SplitObject::new(format!("{head}{annotation},{version}"), r#""}}"#.to_owned())
        } else {
            SplitObject::new(format!("{head}{version}"), format!(r#"",{annotation}}}}}"#))
        };
        Self::from_parts(plain, end)
    }

    /// The object of a regular bookmark at `at`.
    pub fn plain(&self, at: ResourceVersion) -> Vec<u8> {
        self.plain.with_version(at)
    }

    /// The object of the initial-events-end bookmark at `at`.
    pub fn end(&self, at: ResourceVersion) -> Vec<u8> {
        self.end.with_version(at)
    }

    /// The bytes before and after the resourceVersion of a regular bookmark.
    pub fn plain_parts(&self) -> &SplitObject {
        &self.plain
    }

    /// The bytes before and after the resourceVersion of the initial-events-end bookmark.
    pub fn end_parts(&self) -> &SplitObject {
        &self.end
    }
}

impl SplitObject {
    fn new(head: String, tail: String) -> Self {
        Self { head: head.into(), tail: tail.into() }
    }

    fn from_json(object: &str) -> Option<Self> {
        let label = r#""resourceVersion":""#;
        let start = object.find(label)? + label.len();
        let digits = object[start..].find('"')?;
        Some(Self::new(object[..start].to_owned(), object[start + digits..].to_owned()))
    }

    /// Splits a protobuf object at its resourceVersion.
    fn from_protobuf(object: &[u8]) -> Option<Self> {
        let placeholder = message::with_resource_version(object, "0")?;
        let start = placeholder.digits.start as usize;
        let end = placeholder.digits.end as usize;
        let copy = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
        Some(Self { head: copy(&placeholder.bytes[..start]), tail: copy(&placeholder.bytes[end..]) })
    }

    fn with_version(&self, at: ResourceVersion) -> Vec<u8> {
        let Self { head, tail } = self;
        let digits = at.to_string();
        if head.first() == Some(&b'{') {
            return [head, digits.as_bytes(), tail].concat();
        }
        let placeholder = [head, &b"0"[..], tail].concat();
        // Cannot fail: the template came from an object with metadata.
        message::with_resource_version(&placeholder, &digits).unwrap_or_default().bytes
    }
}

/// Removes the initial-events-end annotation from a JSON bookmark. A text search is safe because upstream
/// writes compact JSON and a bookmark contains no user data.
fn without_end_annotation(object: &str) -> Option<String> {
    let (mut head, mut tail) = object.split_once(END_ENTRY)?;
    if !head.ends_with(',') && !tail.starts_with(',') {
        // It is the only annotation, so the whole map goes.
        head = head.strip_suffix(r#""annotations":{"#)?;
        tail = tail.strip_prefix('}')?;
    }
    Some(match head.strip_suffix(',') {
        Some(head) => format!("{head}{tail}"),
        None => format!("{head}{}", tail.strip_prefix(',').unwrap_or(tail)),
    })
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::mirror::{JsonForm, Representation};
    use crate::object::ObjectSchema;
    use crate::resource::GroupVersionResource;

    fn plain(object: &str) -> String {
        let template = BookmarkTemplate::of_end_bookmark(object.as_bytes(), Format::Json).unwrap();
        assert_eq!(template.end(ResourceVersion::new(5)), object.as_bytes());
        String::from_utf8(template.plain(ResourceVersion::new(7))).unwrap()
    }

    #[test]
    fn regular_bookmark_drops_only_the_end_annotation() {
        let pod = r#"{"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"5","annotations":{"k8s.io/initial-events-end":"true"}},"spec":{"containers":null},"status":{}}"#;
        assert_eq!(
            plain(pod),
            r#"{"kind":"Pod","apiVersion":"v1","metadata":{"resourceVersion":"7"},"spec":{"containers":null},"status":{}}"#
        );
        let gauge = r#"{"apiVersion":"g/v1","kind":"Gauge","metadata":{"annotations":{"k8s.io/initial-events-end":"true"},"resourceVersion":"5"}}"#;
        assert_eq!(
            plain(gauge),
            r#"{"apiVersion":"g/v1","kind":"Gauge","metadata":{"resourceVersion":"7"}}"#
        );
        let set = r#"{"kind":"DaemonSet","apiVersion":"apps/v1","metadata":{"resourceVersion":"5","annotations":{"deprecated.daemonset.template.generation":"0","k8s.io/initial-events-end":"true"}},"spec":{}}"#;
        assert_eq!(
            plain(set),
            r#"{"kind":"DaemonSet","apiVersion":"apps/v1","metadata":{"resourceVersion":"7","annotations":{"deprecated.daemonset.template.generation":"0"}},"spec":{}}"#
        );
        let none =
            BookmarkTemplate::of_end_bookmark(br#"{"metadata":{"resourceVersion":"5"}}"#, Format::Json);
        assert_eq!(none, None);
    }

    /// Uses a ConfigMap bookmark with every metadata field that kube-apiserver writes.
    #[test]
    fn protobuf_lengths_follow_the_resource_version() {
        let object = |version: &str, has_annotation: bool| {
            let empty = |metadata: Message, field| metadata.text(field, "");
            let metadata = (1..=5).fold(Message::default(), empty).text(6, version).number(7, 0).text(8, "");
            let annotation = Message::default().text(1, END_ANNOTATION).text(2, "true");
            let metadata = if has_annotation { metadata.nested(12, &annotation) } else { metadata };
            Message::default().nested(1, &metadata).text(2, "").into_bytes()
        };
        let template = BookmarkTemplate::of_end_bookmark(&object("12345", true), Format::Protobuf).unwrap();
        for version in [7, 12_345, u64::MAX] {
            let at = ResourceVersion::new(version);
            let text = version.to_string();
            assert_eq!(template.plain(at), object(&text, false));
            assert_eq!(template.end(at), object(&text, true));
        }
        let rebuilt =
            BookmarkTemplate::from_parts(template.plain_parts().clone(), template.end_parts().clone());
        assert_eq!(rebuilt, template);
        assert_eq!(BookmarkTemplate::of_end_bookmark(&object("5", false), Format::Protobuf), None);
    }

    #[test]
    fn generated_template_round_trips() {
        let spec = |representation| MirrorSpec {
            id: GroupVersionResource::new("", "v1", "configmaps").mirrored_as(representation),
            kind: "ConfigMap".into(),
            is_namespaced: true,
            form: JsonForm::BuiltIn,
            schema: Arc::new(ObjectSchema::bare()),
        };
        for representation in [Representation::JSON, Representation::PROTOBUF, Representation::JSON_METADATA]
        {
            let composed = BookmarkTemplate::composed(&spec(representation));
            let read = BookmarkTemplate::of_end_bookmark(
                &composed.end(ResourceVersion::new(5)),
                representation.format(),
            )
            .unwrap();
            assert_eq!(read.plain(ResourceVersion::new(70)), composed.plain(ResourceVersion::new(70)));
        }
    }
}
