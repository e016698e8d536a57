//! Rendezvous hashing of nodes per mirror. Every process computes the same order without coordination, and
//! removing a node does not reorder the others.
//!
//! Node names are hashed as strings, so all processes must spell an address the same way. FNV alone is not
//! enough: its last input bytes barely affect the high bits, so all mirrors of an API group would pick the
//! same node.

use std::hash::Hasher;

use crate::hash::finalizer::mix;
use crate::mirror::MirrorId;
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

fn score(node: &str, mirror: &MirrorId) -> u64 {
    let MirrorId { resource: GroupVersionResource { group, version, resource }, encoding } = mirror;
    let mut hasher = fnv::FnvHasher::default();
    for part in [node, group, version, resource].into_iter().map(|part| part as &str).chain(encoding.name()) {
        hasher.write(part.as_bytes());
        hasher.write_u8(BOUNDARY);
    }
    mix(hasher.finish())
}

#[cfg(test)]
mod tests;
