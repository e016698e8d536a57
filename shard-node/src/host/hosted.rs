//! A running mirror and the metadata that a session sends on attaching to it.
//!
//! Mirror numbers are local to the process and never reused, so a session that outlives a mirror cannot
//! confuse it with its successor.

use std::sync::Arc;

use tokio::sync::watch;
use weir_core::MirrorId;
use weir_core::mirror::{MirrorFacts, MirrorSpec};
use weir_proto::session::MirrorNumber;

use crate::shard::cell::ShardCell;

/// One mirror of this process.
#[derive(Clone, Debug)]
pub struct HostedMirror {
    /// Identifies the mirror in this process's sessions.
    pub number: MirrorNumber,
    /// The mirrored resource.
    pub spec: Arc<MirrorSpec>,
    /// Details of upstream's responses that weir reproduces; `None` before the first list.
    pub facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
    /// The mirror's store and sessions.
    pub cell: Arc<ShardCell>,
}

impl HostedMirror {
    /// The mirror's id.
    pub(crate) fn id(&self) -> &MirrorId {
        &self.spec.id
    }
}
