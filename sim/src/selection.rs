//! Label and field selector matching for lists and watches.

use weir_core::selector::{FieldSelector, LabelSelector};

use crate::object::Object;

/// The selectors of one request. Their field labels are already validated for the resource.
#[derive(Debug, Clone)]
pub struct Selection {
    /// The label selector.
    pub(crate) labels: LabelSelector,
    /// The field selector.
    pub(crate) fields: FieldSelector,
}

impl Selection {
    /// All objects.
    pub fn everything() -> Self {
        Self { labels: LabelSelector::default(), fields: FieldSelector::everything() }
    }

    /// Whether an object matches both selectors.
    pub(crate) fn matches(&self, object: &Object) -> bool {
        let has_labels = self.labels.matches(|key| object.labels().get(key).map(String::as_str));
        has_labels
            && self.fields.requirements().iter().all(|term| {
                let value = object.field(&term.label).unwrap_or_default();
                term.operator.holds(value, &term.value)
            })
    }

    /// The one name that the field selector allows, if it requires one.
    pub(crate) fn name(&self) -> Option<&str> {
        let mut terms = self.fields.requirements().iter();
        let term = terms
            .find(|term| term.label == "metadata.name" && term.operator.holds(&term.value, &term.value))?;
        Some(&term.value)
    }

    /// Whether both selectors are empty.
    pub(crate) fn is_everything(&self) -> bool {
        self.labels.is_everything() && self.fields.is_everything()
    }
}
