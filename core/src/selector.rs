//! Label and field selectors: parsing with kube-apiserver's grammar, and matching.
//!
//! The selectable fields depend on the resource and version, so a field selector must be resolved against a
//! [`FieldTable`]. The resolved terms refer to fields by their index in that table.

mod field;
mod field_table;
mod label;

pub use field::{FieldOperator, FieldRequirement, FieldSelector, FieldSelectorError};
pub(crate) use field_table::FieldValue;
pub use field_table::{CustomFields, FieldLabelError, FieldTable, FieldTarget, FieldTerm, SelectableField};
pub use label::{LabelOperator, LabelRequirement, LabelSelector, LabelSelectorError};
