//! Iterates over the labels and fields of an object, for indexes that do not know the selectors in advance.

use super::Object;

/// The key and value of each label.
pub fn labels_of(object: &Object) -> impl Iterator<Item = (&str, &str)> {
    object.labels.iter().map(|(key, value)| (object.text(*key), object.text(*value)))
}

/// The value of each selectable field, in the order of the resource's field table.
pub fn fields_of(object: &Object) -> impl Iterator<Item = &str> {
    (0..object.fields.len()).map(|index| object.field(index))
}
