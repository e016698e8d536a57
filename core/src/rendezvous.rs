//! Rendezvous hashing of nodes per mirror. Every process computes the same order without coordination, and
//! removing a node does not reorder the others.
//!
//! Node names are hashed as strings, so all processes must spell an address the same way. FNV alone is not
//! enough: its last input bytes barely affect the high bits, so all mirrors of an API group would pick the
//! same node.

use std::hash::Hasher;

use crate::hash::finalizer::mix;
use crate::mirror::{Format, MirrorId, Representation};
use crate::resource::GroupVersionResource;

/// Separates the hashed parts. This byte never occurs in UTF-8.
const BOUNDARY: u8 = 0xff;

/// Sorts nodes by preference for `mirror`, most preferred first. The result does not depend on the input
/// order.
pub fn order<'a>(nodes: impl IntoIterator<Item = &'a str>, mirror: &MirrorId) -> Vec<&'a str> {
    let mut scored: Vec<_> = nodes.into_iter().map(|node| (score(node, mirror), node)).collect();
    scored.sort_unstable_by(|(a_score, a), (b_score, b)| b_score.cmp(a_score).then_with(|| a.cmp(b)));
    scored.into_iter().map(|(_, node)| node).collect()
}

/// The hashed text is part of the protocol: if two releases spelled it differently, they would choose different feeds.
fn score(node: &str, mirror: &MirrorId) -> u64 {
    let GroupVersionResource { group, version, resource } = &mirror.resource;
    let (suffix, encoding) = match mirror.representation {
        Representation::Objects(Format::Json) => ("", None),
        Representation::Objects(Format::Protobuf) => ("", Some("protobuf")),
        Representation::Metadata(Format::Json) => ("", Some("JSON, metadata only")),
        Representation::Metadata(Format::Protobuf) => ("", Some("protobuf, metadata only")),
        Representation::Table => ("+table", Some("JSON, metadata only")),
    };
    let version = format!("{version}{suffix}");
    let mut hasher = fnv::FnvHasher::default();
    for part in [node, group, &version, resource].into_iter().chain(encoding) {
        hasher.write(part.as_bytes());
        hasher.write_u8(BOUNDARY);
    }
    mix(hasher.finish())
}

#[cfg(test)]
mod tests;
