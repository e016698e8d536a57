//! Label and field selectors: parsing with kube-apiserver's grammar and error messages, and matching.
//!
//! The selectable fields depend on the resource and version, so a field selector must be resolved against a
//! [`FieldTable`]. The resolved terms refer to fields by their index in that table.

mod builtin_fields;
mod field;
mod field_table;
mod label;
mod label_parser;
mod label_syntax;

pub use field::{FieldOperator, FieldRequirement, FieldSelector, FieldSelectorError};
pub use field_table::{CustomFields, FieldLabelError, FieldTable, FieldValue, SelectableField};
pub use label::{LabelOperator, LabelRequirement, LabelSelector};
pub use label_parser::{LabelSelectorError, RequirementError, RequirementFault};
