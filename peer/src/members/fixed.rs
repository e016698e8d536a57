//! Parses and validates a static list of shard nodes. Several nodes for one shard are replicas. A shard
//! without a node is an error, because no list could be complete.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use weir_core::Slot;

use super::{AddressError, NodeAddress};

/// A configured node, written `I/N=HOST:PORT` for shard `I` of `N`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StaticNode {
    /// The zero-based shard index. [`Members::fixed`](super::Members::fixed) checks that it is less than
    /// `count`.
    pub index: usize,
    /// The number of shards.
    pub count: usize,
    /// The node's address.
    pub address: NodeAddress,
}

/// An error parsing a [`StaticNode`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StaticNodeError {
    /// The text is not of the form `I/N=HOST:PORT`.
    #[error("expected I/N=HOST:PORT, for example 0/4=10.0.0.1:7443")]
    Form,
    /// The number of shards is out of range.
    #[error("the number of shards must be from 1 to {}, not {_0}", Slot::COUNT)]
    Count(usize),
    /// The address after `=` is invalid.
    #[error(transparent)]
    Address(#[from] AddressError),
}

/// All validation errors of a static node list.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct MembersError {
    /// The errors. Never empty.
    pub(crate) faults: Vec<NodeListError>,
}

/// One validation error of a static node list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum NodeListError {
    /// The list is empty.
    NoNodes,
    /// Nodes disagree on the number of shards.
    Counts {
        /// The first node with each number.
        examples: Vec<StaticNode>,
    },
    /// A node's shard index is out of range.
    Index {
        /// The node.
        node: StaticNode,
    },
    /// An address is listed more than once.
    Repeated {
        /// The address.
        address: NodeAddress,
    },
    /// A shard has no node.
    Hole {
        /// The shard's index.
        index: usize,
        /// The number of shards.
        count: usize,
    },
}

/// Validates the nodes and returns the number of shards.
pub(super) fn validate(nodes: &[StaticNode]) -> Result<usize, MembersError> {
    let mut faults = Vec::new();
    let mut counts: BTreeMap<usize, &StaticNode> = BTreeMap::new();
    for node in nodes {
        counts.entry(node.count).or_insert(node);
        if node.index >= node.count {
            faults.push(NodeListError::Index { node: node.clone() });
        }
    }
    faults.extend(repeated(nodes));
    match counts.keys().copied().collect::<Vec<_>>().as_slice() {
        [] => faults.push(NodeListError::NoNodes),
        // Missing shards cannot be determined without agreement on the number.
        [_, _, ..] => {
            faults.push(NodeListError::Counts { examples: counts.into_values().cloned().collect() });
        }
        &[count] => {
            faults.extend(missing_shards(nodes, count));
            if faults.is_empty() {
                return Ok(count);
            }
        }
    }
    Err(MembersError { faults })
}

fn repeated(nodes: &[StaticNode]) -> impl Iterator<Item = NodeListError> {
    let mut seen = BTreeSet::new();
    let repeated: BTreeSet<_> =
        nodes.iter().map(|node| &node.address).filter(|address| !seen.insert(*address)).collect();
    repeated.into_iter().map(|address| NodeListError::Repeated { address: address.clone() })
}

fn missing_shards(nodes: &[StaticNode], count: usize) -> impl Iterator<Item = NodeListError> {
    let covered: BTreeSet<_> = nodes.iter().map(|node| node.index).collect();
    (0..count)
        .filter(move |index| !covered.contains(index))
        .map(move |index| NodeListError::Hole { index, count })
}

impl FromStr for StaticNode {
    type Err = StaticNodeError;

    fn from_str(text: &str) -> Result<Self, StaticNodeError> {
        let (shard, address) = text.split_once('=').ok_or(StaticNodeError::Form)?;
        let (index, count) = shard.split_once('/').ok_or(StaticNodeError::Form)?;
        let index = number(index).ok_or(StaticNodeError::Form)?;
        let count = number(count).ok_or(StaticNodeError::Form)?;
        if !(1..=Slot::COUNT).contains(&count) {
            return Err(StaticNodeError::Count(count));
        }
        Ok(Self { index, count, address: address.parse()? })
    }
}

impl fmt::Display for StaticNode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { index, count, address } = self;
        write!(f, "{index}/{count}={address}")
    }
}

impl fmt::Display for MembersError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, fault) in self.faults.iter().enumerate() {
            let separator = if i == 0 { "" } else { "; " };
            write!(f, "{separator}{fault}")?;
        }
        Ok(())
    }
}

impl fmt::Display for NodeListError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoNodes => f.write_str("no nodes are listed"),
            Self::Counts { examples } => {
                f.write_str("nodes disagree on the number of shards:")?;
                examples.iter().try_for_each(|node| write!(f, " {node}"))
            }
            Self::Index { node } => {
                write!(
                    f,
                    "{node}: shards are counted from 0, so the last of {} is {}",
                    node.count,
                    node.count.saturating_sub(1)
                )
            }
            Self::Repeated { address } => write!(f, "{address} is listed more than once"),
            Self::Hole { index, count } => write!(f, "shard {index} of {count} has no node"),
        }
    }
}

/// Parses a number that consists only of digits.
fn number(text: &str) -> Option<usize> {
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    if is_number { text.parse().ok() } else { None }
}
