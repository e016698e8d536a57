//! Maps the field labels of a resource version to locations in its objects. kube-apiserver accepts some
//! labels that it never sets; their value is empty in every object.

pub(crate) mod builtin;

use std::sync::Arc;

use self::builtin::BuiltIn;
use super::field::{FieldOperator, FieldRequirement, FieldSelector};
use crate::resource::GroupVersionResource;

const NAME: &str = "metadata.name";
const NAMESPACE: &str = "metadata.namespace";

/// The selectable fields of one resource version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldTable {
    labels: Vec<Label>,
    fields: Vec<SelectableField>,
    /// A field, and the one whose value it takes if it is empty.
    pub(crate) fallback: Option<(usize, usize)>,
}

/// A field selector term, resolved against the resource's selectable fields.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct FieldTerm {
    /// The field to compare.
    pub target: FieldTarget,
    /// True for `!=`, false for `=`.
    pub is_negated: bool,
    /// The value to compare with.
    pub value: Arc<str>,
}

/// The field that a field selector label refers to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FieldTarget {
    /// `metadata.name`.
    Name,
    /// `metadata.namespace`.
    Namespace,
    /// The selectable field with this index in the resource's table.
    Field(usize),
    /// A label that kube-apiserver accepts but never sets. Its value is always empty.
    NeverSet,
}

/// A field that selectors can match on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SelectableField {
    /// The field's label. If it has aliases, this is the first one.
    pub label: String,
    /// The JSON keys from the root of the object.
    pub path: Vec<String>,
    /// The path as protobuf field numbers. Empty for custom resources, which have no protobuf encoding.
    pub(crate) numbers: Vec<u32>,
    /// How the value is serialized.
    pub(crate) value: FieldValue,
}

/// How a field's serialized form maps to the value that selectors compare.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FieldValue {
    /// The value is compared as written. A missing field is the empty string.
    Written,
    /// A boolean. A missing field is `false`.
    Boolean,
    /// A number. A missing field is 0.
    NonZero,
}

/// The parts of a CustomResourceDefinition that determine its selectable fields.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CustomFields {
    /// Whether the resource is namespaced.
    pub is_namespaced: bool,
    /// The version's `selectableFields[].jsonPath`, for example `.spec.color`.
    pub json_paths: Vec<String>,
}

/// A field label that the resource does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid fieldSelector: {0:?} is not a selectable field of this resource")]
pub struct FieldLabelError(String);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Label {
    text: String,
    target: FieldTarget,
    value: FieldValue,
}

impl FieldTable {
    /// The table for a resource. Pass `custom` for a custom resource.
    pub fn of(resource: &GroupVersionResource, custom: Option<&CustomFields>) -> Self {
        match (custom, builtin::find(&resource.group, &resource.resource)) {
            (Some(custom), _) => Self::of_custom(custom),
            (None, Some(entry)) => Self::of_built_in(entry),
            (None, None) => Self::bare(),
        }
    }

    /// A generic table with only name and namespace.
    pub fn bare() -> Self {
        Self::new(true)
    }

    /// The selectable fields, as indexed by [`FieldTarget::Field`].
    pub fn fields(&self) -> &[SelectableField] {
        &self.fields
    }

    /// Resolves a selector's labels. The terms are sorted and deduplicated, so that their order in the
    /// request does not affect equality.
    pub fn resolve(&self, selector: &FieldSelector) -> Result<Vec<FieldTerm>, FieldLabelError> {
        let mut terms =
            selector.requirements().iter().map(|term| self.term(term)).collect::<Result<Vec<_>, _>>()?;
        let rank = |target: FieldTarget| match target {
            FieldTarget::Name => (0, 0),
            FieldTarget::Namespace => (1, 0),
            FieldTarget::Field(index) => (2, index),
            FieldTarget::NeverSet => (3, 0),
        };
        terms.sort_by(|a, b| {
            (rank(a.target), a.is_negated, &a.value).cmp(&(rank(b.target), b.is_negated, &b.value))
        });
        terms.dedup();
        Ok(terms)
    }

    fn new(has_namespace: bool) -> Self {
        let mut table = Self { labels: Vec::new(), fields: Vec::new(), fallback: None };
        table.push_label(NAME, FieldTarget::Name, FieldValue::Written);
        if has_namespace {
            table.push_label(NAMESPACE, FieldTarget::Namespace, FieldValue::Written);
        }
        table
    }

    fn of_built_in(entry: &BuiltIn) -> Self {
        let mut table = Self::new(entry.has_namespace);
        for field in entry.fields {
            match field.path {
                Some(path) => table.push_field(field.label, path, field.numbers, field.value),
                None => table.push_label(field.label, FieldTarget::NeverSet, field.value),
            }
        }
        let index = |label| table.fields.iter().position(|field| field.label == label);
        let (field, other) = builtin::FALLBACK;
        table.fallback = index(field).zip(index(other));
        table
    }

    fn of_custom(custom: &CustomFields) -> Self {
        let mut table = Self::new(custom.is_namespaced);
        for json_path in &custom.json_paths {
            let label = json_path.strip_prefix('.').unwrap_or(json_path);
            let path: Vec<&str> = label.split('.').collect();
            table.push_field(label, &path, &[], FieldValue::Written);
        }
        table
    }

    /// Adds a field. Labels with the same path share one field.
    fn push_field(&mut self, label: &str, path: &[&str], numbers: &[u32], value: FieldValue) {
        let index = self.fields.iter().position(|field| field.path == path).unwrap_or_else(|| {
            let path = path.iter().map(|&key| key.to_owned()).collect();
            let label = label.to_owned();
            let numbers = numbers.to_vec();
            self.fields.push(SelectableField { label, path, numbers, value });
            self.fields.len() - 1
        });
        self.push_label(label, FieldTarget::Field(index), value);
    }

    /// Adds a label, unless it is already defined.
    fn push_label(&mut self, label: &str, target: FieldTarget, value: FieldValue) {
        if self.label(label).is_none() {
            self.labels.push(Label { text: label.to_owned(), target, value });
        }
    }

    fn label(&self, text: &str) -> Option<&Label> {
        self.labels.iter().find(|label| label.text == text)
    }

    fn term(&self, requirement: &FieldRequirement) -> Result<FieldTerm, FieldLabelError> {
        let Some(label) = self.label(&requirement.label) else {
            return Err(FieldLabelError(requirement.label.clone()));
        };
        let is_negated = requirement.operator == FieldOperator::NotEquals;
        Ok(label.value.term(label.target, is_negated, &requirement.value))
    }
}

impl FieldValue {
    /// Translates a term into an equivalent one on the serialized value, which omits `false` and 0.
    fn term(self, target: FieldTarget, is_negated: bool, value: &str) -> FieldTerm {
        let term = |target, is_negated, value: &str| FieldTerm { target, is_negated, value: value.into() };
        match (self, value) {
            (Self::Written, value) | (Self::Boolean, value @ "true") => term(target, is_negated, value),
            (Self::Boolean, "false") => term(target, !is_negated, "true"),
            (Self::NonZero, "0") => term(target, is_negated, ""),
            (Self::NonZero, value) if !value.is_empty() => term(target, is_negated, value),
            // No object can have this value.
            (Self::Boolean | Self::NonZero, _) => term(FieldTarget::NeverSet, is_negated, "never"),
        }
    }
}
