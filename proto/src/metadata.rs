//! The gRPC metadata keys that modify the calls. `proto/README.md` describes their values.
//!
//! Each call converts its keys to and from a Rust type, so no other crate sees them. Add no key: anything new
//! is a field of a message.

use std::str::FromStr;

use tonic::metadata::{MetadataMap, MetadataValue};

pub(crate) const CHECKSUM: &str = "weir-checksum";
pub(crate) const COMPARE: &str = "weir-compare";
pub(crate) const DEMAND: &str = "weir-demand";
pub(crate) const EXPECTED_OBJECTS: &str = "weir-expected-objects";
pub(crate) const EXPIRY: &str = "weir-expiry-bin";
pub(crate) const FOLLOWED: &str = "weir-followed";
pub(crate) const HISTORY: &str = "weir-history";
pub(crate) const OUT_OF_MEMORY: &str = "weir-out-of-memory";
pub(crate) const PASSIVE: &str = "weir-passive";
pub(crate) const PROMPT: &str = "weir-prompt";
pub(crate) const RELIST: &str = "weir-relist";
pub(crate) const ROUTINE: &str = "weir-routine";
pub(crate) const VERIFIED: &str = "weir-verified";

/// Adds a flag if it is set. Its receiver checks only that the key is there.
pub(crate) fn set_flag(metadata: &mut MetadataMap, key: &'static str, is_set: bool) {
    if is_set {
        metadata.insert(key, MetadataValue::from_static("1"));
    }
}

/// The decimal value of a key. `None` if it is missing or malformed.
pub(crate) fn number<T: FromStr>(metadata: &MetadataMap, key: &'static str) -> Option<T> {
    metadata.get(key)?.to_str().ok()?.parse().ok()
}
