//! Describes a mirror, which is the cache of one upstream collection in one representation: its discovery
//! information, and the data other than objects that responses need.

mod bookmark;
mod health;
mod id;

use std::sync::Arc;

pub use bookmark::{BookmarkTemplate, SplitObject};
pub use health::Health;
pub use id::MirrorId;

use crate::object::ObjectSchema;
pub use crate::representation::{Format, Representation};
use crate::resource::Family;

/// The objects in the first page of a feed's list. `weir bench` tells those lists from probes by it.
pub const FEED_PAGE_SIZE: usize = 500;

/// The `apiVersion` of `PartialObjectMetadata`.
const META_API_VERSION: &str = "meta.k8s.io/v1";

/// The description of a collection, known before it is first listed.
#[derive(Clone, Debug)]
pub struct MirrorSpec {
    /// The resource and representation.
    pub id: MirrorId,
    /// The kind of its objects.
    pub kind: Arc<str>,
    /// Whether the resource is namespaced.
    pub is_namespaced: bool,
    /// The JSON style that upstream uses for the resource.
    pub form: JsonForm,
    /// The fields to extract from each object.
    pub schema: Arc<ObjectSchema>,
}

/// The two styles in which kube-apiserver serializes JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonForm {
    /// Built-in resources: keys are in Go struct order, and list items have no `kind`.
    BuiltIn,
    /// Custom resources: keys are sorted, every object has a `kind`, and lists always have `continue`.
    Custom,
}

/// Details that a feed learns from upstream's responses and that weir's responses repeat.
#[derive(Clone, Debug)]
pub struct MirrorFacts {
    /// The `kind` of upstream's list.
    pub list_kind: Arc<str>,
    /// The `Warning` headers of upstream's list response.
    pub warnings: Vec<Arc<str>>,
    /// Whether upstream's list had top-level or metadata fields unknown to weir, which a list served from the
    /// mirror would omit.
    pub has_unknown_list_fields: bool,
    /// The template for bookmark events.
    pub bookmark: BookmarkTemplate,
}

/// The JSON layout of a mirror's lists and events.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JsonLayout {
    /// Keys are in Go struct order, and list items have no `kind`.
    Struct,
    /// Keys are in Go struct order, every item has a `kind`, and an empty list has `"items":null`.
    Metadata,
    /// Keys are sorted, every object has a `kind`, and lists always have `continue`.
    Alphabetical,
}

impl JsonForm {
    /// Whether the resource is built in or custom.
    pub fn family(self) -> Family {
        match self {
            Self::BuiltIn => Family::BuiltIn,
            Self::Custom => Family::Custom,
        }
    }
}

impl MirrorSpec {
    /// The `apiVersion` of the mirror's objects and lists.
    pub fn api_version(&self) -> String {
        match self.id.representation {
            Representation::Objects(_) => self.id.resource.api_version(),
            Representation::Metadata(_) | Representation::Table => META_API_VERSION.to_owned(),
        }
    }

    /// The JSON layout of the mirror's lists and events.
    pub fn layout(&self) -> JsonLayout {
        match (self.id.representation, self.form) {
            (Representation::Metadata(_) | Representation::Table, _) => JsonLayout::Metadata,
            (Representation::Objects(_), JsonForm::BuiltIn) => JsonLayout::Struct,
            (Representation::Objects(_), JsonForm::Custom) => JsonLayout::Alphabetical,
        }
    }

    /// Whether both specs describe the same collection, so that data read under one stays valid under the
    /// other.
    pub fn is_same(&self, other: &Self) -> bool {
        let Self { id, kind, is_namespaced, form, schema } = self;
        let has_same_identity = *id == other.id && *kind == other.kind && *form == other.form;
        has_same_identity && *is_namespaced == other.is_namespaced && schema.table() == other.schema.table()
    }
}
