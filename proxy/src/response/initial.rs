//! The source of a watch's initial events.

use std::sync::Arc;

use weir_core::Object;
use weir_upstream::BoxError;

use super::shared::ItemSource;
use crate::freshness::upstream_list::UpstreamList;
use crate::shards::item::{Item, items_of};
use crate::shards::snapshot::Snapshot;

/// The objects for a watch's initial events, in key order.
pub(crate) enum InitialEvents {
    /// A snapshot of the mirror.
    Mirror(Box<Snapshot>),
    /// An upstream list, in place of a proof of freshness.
    Upstream(Box<UpstreamList>),
}

impl InitialEvents {
    pub(crate) fn is_from_mirror(&self) -> bool {
        matches!(self, Self::Mirror(_))
    }

    /// The next batch of objects. Empty at the end.
    pub(crate) async fn next(&mut self) -> Result<Vec<Arc<Object>>, BoxError> {
        match self {
            Self::Mirror(snapshot) => Ok(snapshot.next_batch().await?),
            // Boxed, or each chunk from a mirror would allocate the space of an upstream request.
            Self::Upstream(pages) => Box::pin(pages.next()).await,
        }
    }
}

impl ItemSource for InitialEvents {
    type Error = BoxError;

    async fn next_items(&mut self) -> Result<Vec<Item>, BoxError> {
        match self {
            Self::Mirror(snapshot) => Ok(snapshot.next_item_batch().await?),
            Self::Upstream(pages) => Box::pin(pages.next()).await.map(items_of),
        }
    }

    fn snapshot(&self) -> Option<&Snapshot> {
        match self {
            Self::Mirror(snapshot) => Some(snapshot),
            Self::Upstream(_) => None,
        }
    }
}

impl From<Snapshot> for InitialEvents {
    fn from(snapshot: Snapshot) -> Self {
        Self::Mirror(Box::new(snapshot))
    }
}
