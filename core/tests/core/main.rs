//! Tests of the public items, in one binary.
#![cfg(test)]

mod hostile;
mod options_intent;
mod options_vectors;
mod selector_fields;
mod selector_labels;
mod shard_selector_properties;
mod shard_selector_vectors;
