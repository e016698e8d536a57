//! Reads the current upstream content of a scope: one name, one namespace or a small collection.
//!
//! A metadata-only list gives the keys, uids and resourceVersions; a list of whole objects also gives
//! digests. A mirror that holds exactly these objects is at that revision for the scope, even if its frontier
//! is behind.
//!
//! Equal content does not imply an equal log: an object that was created and deleted in between leaves no
//! trace here, and its two events are still to come. So a comparison never advances a frontier.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use http::header::CONTENT_TYPE;
use http::{HeaderMap, Response};
use hyper::body::Incoming;
use weir_core::ResourceVersion;
use weir_core::interest::{MAX_COMPARED_COLLECTION, MAX_COMPARED_EVENTS, MAX_COMPARED_SCOPE, Scope};
use weir_core::mirror::{Format, JsonForm, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::{Object, ObjectKey, RequestTarget, fnv1a64};
use weir_upstream::{Connection, Purpose};

use crate::feed::list::read_items;
use crate::feed::request::{self, RequestError};

/// The most objects in a scope that is read with digests. Whole objects can be a thousand times larger.
pub(crate) const MAX_DIGESTED: usize = 200;

/// The `Accept` value for metadata only. Protobuf costs upstream a third of JSON, which is the fallback.
pub(crate) const ACCEPT_METADATA_LIST: &str = "application/vnd.kubernetes.protobuf;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1, \
                        application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";

/// The timeout for the body. Scopes are small, so a slower body has stalled, possibly with its connection.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// A list's limit exceeds the expected number of objects by at least this much, and is a multiple of it.
const LIMIT_MARGIN: usize = 16;

/// The level of detail that is read for each object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Detail {
    /// Key, uid and resourceVersion.
    Metadata,
    /// Also a digest of its bytes, which a new default changes without a new resourceVersion. For a built-in resource, the
    /// content is a sample: the scope's first page.
    Bytes,
}

/// The content of a scope at one revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopeContent {
    revision: ResourceVersion,
    entries: Vec<ScopeEntry>,
    pub(super) is_whole: bool,
}

/// One object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScopeEntry {
    /// Its key.
    pub key: ObjectKey,
    /// `metadata.uid`.
    pub uid: Arc<str>,
    /// `metadata.resourceVersion`.
    pub rv: ResourceVersion,
    /// The digest of its bytes, if they were read.
    pub digest: Option<u64>,
}

/// An error in reading a body.
type BodyError = Box<dyn std::error::Error + Send + Sync>;

/// Reads a scope. If it exceeds the object limit, the result is incomplete.
///
/// First tries a limit just above `expected_objects`, because API Priority and Fairness
/// charges a list by its limit. The second list starts from the beginning, so it is consistent by itself.
pub(crate) async fn fetch(
    connection: &Connection,
    spec: &MirrorSpec,
    scope: &Scope,
    detail: Detail,
    expected_objects: Option<usize>,
) -> Result<ScopeContent, RequestError> {
    let full_limit = match detail {
        Detail::Metadata if !spec.id.resource.kind_facts().has_watch_cache => MAX_COMPARED_EVENTS,
        Detail::Metadata if *scope == Scope::default() => MAX_COMPARED_COLLECTION,
        Detail::Metadata | Detail::Bytes => detail.max_objects(),
    };
    let limit = expected_objects.map_or(full_limit, |objects| {
        (objects.min(full_limit) + LIMIT_MARGIN).next_multiple_of(LIMIT_MARGIN).min(full_limit)
    });
    let content = fetch_page(connection, spec, scope, detail, limit).await?;
    if content.is_whole || limit == full_limit {
        return Ok(content);
    }
    fetch_page(connection, spec, scope, detail, full_limit).await
}

async fn fetch_page(
    connection: &Connection,
    spec: &MirrorSpec,
    scope: &Scope,
    detail: Detail,
    limit: usize,
) -> Result<ScopeContent, RequestError> {
    let mut target =
        RequestTarget::collection(&spec.id.resource, scope.namespace.as_deref()).with_param("limit", limit);
    if let Some(name) = &scope.name {
        target = target.with_name_selector(name);
    }
    let path = target.to_string();
    let body_error = |source| RequestError::Body { path: path.clone(), source };
    let response = request::get_for(Purpose::Proof, connection, &path, &detail.accept(spec)).await?;
    // The scope cannot be probed again until this read ends.
    let read = tokio::time::timeout(BODY_TIMEOUT, decode_list(response, detail)).await;
    let content = read.unwrap_or_else(|_| Err("timed out".into())).map_err(body_error)?;
    connection.object_counter(spec.id.group_resource()).add_listed(content.entries.len());
    Ok(ScopeContent { is_whole: content.is_whole || detail.is_sample(spec), ..content })
}

/// The format of a list, by its `Content-Type`.
pub(crate) fn format_of(headers: &HeaderMap) -> Format {
    let media = headers.get(CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    match media.starts_with(Format::Protobuf.media_type().as_bytes()) {
        true => Format::Protobuf,
        false => Format::Json,
    }
}

async fn decode_list(response: Response<Incoming>, detail: Detail) -> Result<ScopeContent, BodyError> {
    let format = format_of(response.headers());
    // JSON needs a whole scan to be validated.
    let schema = if format == Format::Protobuf { ObjectSchema::identity() } else { ObjectSchema::bare() };
    let parse = |item: &[u8]| ScopeEntry::read(item, &schema, detail);
    let (entries, envelope) = read_items(response.into_body(), format, None, parse).await?;
    let is_whole = envelope.continue_token.is_none();
    Ok(ScopeContent { is_whole, ..ScopeContent::whole(envelope.resource_version, entries) })
}

impl Detail {
    /// The most objects in a scope whose list is not shared between namespaces.
    pub fn max_objects(self) -> usize {
        match self {
            Self::Metadata => MAX_COMPARED_SCOPE,
            Self::Bytes => MAX_DIGESTED,
        }
    }

    /// Whether the first page stands for the scope. Such content proves nothing about the objects that it lacks.
    pub(crate) fn is_sample(self, spec: &MirrorSpec) -> bool {
        self == Self::Bytes && spec.form == JsonForm::BuiltIn
    }

    fn accept(self, spec: &MirrorSpec) -> Cow<'static, str> {
        match self {
            Self::Metadata => ACCEPT_METADATA_LIST.into(),
            Self::Bytes if self.is_sample(spec) => spec.id.accept_list().into(),
            Self::Bytes => "application/json".into(),
        }
    }
}

impl ScopeContent {
    /// Creates the complete content of a scope at a revision.
    pub fn whole(revision: ResourceVersion, mut entries: Vec<ScopeEntry>) -> Self {
        // Upstream lists in key order, but the comparison should not depend on that.
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        Self { revision, entries, is_whole: true }
    }

    /// Its objects, in key order.
    pub fn entries(&self) -> &[ScopeEntry] {
        &self.entries
    }

    /// The revision of upstream's response.
    pub fn revision(&self) -> ResourceVersion {
        self.revision
    }

    /// Whether everything in the scope was read.
    pub(crate) fn is_whole(&self) -> bool {
        self.is_whole
    }

    /// The part of the content that lies in `scope`.
    pub fn within(&self, scope: &Scope) -> Self {
        let prefix = scope.key_prefix(self.entries.first().map(|entry| &entry.key));
        let first = self.entries.partition_point(|entry| entry.key.as_str() < prefix.as_str());
        let candidates =
            self.entries[first..].iter().take_while(|entry| entry.key.as_str().starts_with(&prefix));
        let entries = candidates.filter(|entry| scope.contains_key(&entry.key)).cloned();
        Self { entries: entries.collect(), ..*self }
    }
}

impl ScopeEntry {
    pub(crate) fn read(item: &[u8], schema: &ObjectSchema, detail: Detail) -> Result<Self, BodyError> {
        let scanned = schema.scan(item)?;
        Ok(Self {
            key: ObjectKey::new(&scanned.namespace.value, &scanned.name.value),
            uid: scanned.uid.value.into(),
            rv: scanned.resource_version.value.parse()?,
            digest: (detail == Detail::Bytes).then(|| fnv1a64(item)),
        })
    }

    /// Whether an object is the same version, and differs only in its bytes.
    pub fn has_other_bytes(&self, object: &Object) -> bool {
        self.rv == object.rv() && *self.uid == *object.uid() && !self.matches(object)
    }

    pub(super) fn matches(&self, object: &Object) -> bool {
        self.rv == object.rv()
            && *self.uid == *object.uid()
            && self.digest.is_none_or(|digest| digest == fnv1a64(object.bytes()))
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use weir_core::GroupVersionResource;
    use weir_core::mirror::Representation;
    use weir_core::protobuf::Message;
    use weir_core::selector::FieldTable;

    use super::*;

    fn object(name: &str, uid: &str, rv: u64) -> Object {
        let table = FieldTable::of(&GroupVersionResource::new("", "v1", "configmaps"), None);
        let raw = format!(
            r#"{{"metadata":{{"name":"{name}","namespace":"n","uid":"{uid}","resourceVersion":"{rv}"}}}}"#
        );
        Object::parse(&Bytes::from(raw), &ObjectSchema::new(table).unwrap()).unwrap()
    }

    fn count_differing(content: &ScopeContent, objects: &[Object]) -> Option<usize> {
        let mut differences = crate::Differences::of(content)?;
        objects.iter().for_each(|object| differences.add(object));
        Some(differences.count())
    }

    fn entry(object: &Object, digest: Option<u64>) -> ScopeEntry {
        ScopeEntry { key: object.key().clone(), uid: object.uid().into(), rv: object.rv(), digest }
    }

    #[test]
    fn only_the_same_keys_uids_and_versions_are_equal() {
        let stored = [object("a", "1", 5), object("b", "2", 6)];
        let entries = stored.iter().map(|object| entry(object, None)).collect();
        let content = ScopeContent::whole(ResourceVersion::new(9), entries);
        let differing = |objects: &[Object]| count_differing(&content, objects);
        assert_eq!(differing(&stored), Some(0));
        assert_eq!(differing(&stored[..1]), Some(1), "one is missing");
        assert_eq!(differing(&[]), Some(2), "both are missing");
        let third = object("c", "3", 7);
        assert_eq!(
            differing(&[stored[0].clone(), stored[1].clone(), third.clone()]),
            Some(1),
            "one too many"
        );
        assert_eq!(differing(&[stored[0].clone(), object("b", "2", 7)]), Some(1), "another version");
        assert_eq!(differing(&[stored[0].clone(), object("b", "3", 6)]), Some(1), "recreated");
        assert_eq!(differing(&[stored[0].clone(), third]), Some(2), "one missing and one extra");
        let named = Scope { namespace: Some("n".into()), name: Some("b".into()) };
        assert_eq!(count_differing(&content.within(&named), &stored[1..]), Some(0), "a narrower scope");
        let incomplete = ScopeContent { is_whole: false, ..content.clone() };
        assert_eq!(count_differing(&incomplete, &stored), None, "incomplete content");
    }

    #[test]
    fn a_name_without_a_namespace_selects_in_both_kinds_of_collection() {
        let named = Scope { namespace: None, name: Some("b".into()) };
        for (keys, expected) in [(["a", "b", "b2"], &["b"][..]), (["a/b", "b/a", "c/b"], &["a/b", "c/b"])] {
            let entry =
                |key| ScopeEntry { key: ObjectKey::parse(key).unwrap(), ..entry(&object("a", "1", 5), None) };
            let part = ScopeContent::whole(ResourceVersion::new(9), keys.map(entry).into()).within(&named);
            assert_eq!(part.entries().iter().map(|entry| entry.key.as_str()).collect::<Vec<_>>(), expected);
        }
    }

    #[test]
    fn an_entry_is_the_same_in_either_format() {
        let json = object("a", "1", 5);
        let metadata = Message::default().text(1, "a").text(3, "n").text(5, "1").text(6, "5");
        let message = Message::default().nested(1, &metadata).into_bytes();
        for item in [&json.bytes()[..], &message] {
            let read = |detail| ScopeEntry::read(item, &ObjectSchema::bare(), detail).unwrap();
            assert_eq!(read(Detail::Metadata), entry(&json, None));
            assert_eq!(read(Detail::Bytes), entry(&json, Some(fnv1a64(item))));
        }
        assert!(
            ScopeEntry::read(b"{}", &ObjectSchema::bare(), Detail::Metadata).is_err(),
            "no resourceVersion"
        );
    }

    #[test]
    fn only_the_bytes_of_built_in_objects_are_a_sample_in_the_mirrors_format() {
        for (form, format, is_sample) in [
            (JsonForm::BuiltIn, Format::Json, true),
            (JsonForm::BuiltIn, Format::Protobuf, true),
            (JsonForm::Custom, Format::Json, false),
        ] {
            let id =
                GroupVersionResource::new("g", "v1", "things").mirrored_as(Representation::Objects(format));
            let schema = Arc::new(ObjectSchema::bare());
            let spec = MirrorSpec { id, kind: "Thing".into(), is_namespaced: true, form, schema };
            assert_eq!(Detail::Bytes.accept(&spec), format.media_type());
            assert_eq!(
                (Detail::Bytes.is_sample(&spec), Detail::Metadata.is_sample(&spec)),
                (is_sample, false)
            );
        }
    }

    #[test]
    fn digests_detect_different_bytes_at_the_same_version() {
        let stored = object("a", "1", 5);
        let other = fnv1a64(b"other");
        for (digest, differing) in [(None, 0), (Some(fnv1a64(stored.bytes())), 0), (Some(other), 1)] {
            let content = ScopeContent::whole(ResourceVersion::new(9), vec![entry(&stored, digest)]);
            assert_eq!(
                count_differing(&content, std::slice::from_ref(&stored)),
                Some(differing),
                "{digest:?}"
            );
        }
    }
}
