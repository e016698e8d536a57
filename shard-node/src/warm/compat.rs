//! The signatures of release 0.1.

use tokio::time::Instant;
use weir_core::mirror::MirrorSpec;

use super::{Donor, catch_up, copy_replica};
use crate::peers::PeerNodes;
use crate::shard::cell::ShardCell;

#[doc(hidden)]
pub async fn copy(
    nodes: &PeerNodes,
    donors: &[Donor],
    spec: &MirrorSpec,
    (cell, started): (&ShardCell, Instant),
) -> bool {
    copy_replica(nodes, donors, spec, cell, started).await
}

#[doc(hidden)]
pub async fn lead_on(
    nodes: &PeerNodes,
    donors: &[Donor],
    spec: &MirrorSpec,
    (cell, started): (&ShardCell, Instant),
) -> bool {
    catch_up(nodes, donors, spec, cell, started).await
}
