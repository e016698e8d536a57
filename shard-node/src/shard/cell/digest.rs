//! Scans everything that a shard holds at one revision, to compare it with upstream: its bytes with those of a new
//! release, or its keys, uids and resourceVersions with a list. The lock is held for one chunk at a time.

use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{ShardReadError, SnapshotRequest, SnapshotStart};
use weir_core::release::{ContentRelease, MirrorDigest, ReleaseAnnouncement};
use weir_core::{Checksum, History, Object, ResourceVersion};

use super::ShardCell;

/// The number of objects read between two yields to the scheduler.
const SCAN_CHUNK_OBJECTS: usize = 256;

impl ShardCell {
    /// Handles the announcement of the release that serializes the following events. Returns false if it
    /// serializes the stored objects differently; the writer is then `ContentRelease::Others` until the next list.
    pub(crate) async fn on_written(
        &self,
        ReleaseAnnouncement { release, digest }: &ReleaseAnnouncement,
    ) -> bool {
        let is_same = match digest {
            None => true,
            Some(digest) => self.matches_digest(digest).await,
        };
        let writer = if is_same { ContentRelease::Release(*release) } else { ContentRelease::Others };
        self.set_writer(writer);
        is_same
    }

    /// Records which apiserver release serialized the stored objects.
    pub(crate) fn set_writer(&self, writer: ContentRelease) {
        self.shard.write().set_writer(writer);
    }

    /// The checksum of all objects at a revision.
    pub(crate) async fn checksum(
        &self,
        history: History,
        at: ResourceVersion,
    ) -> Result<Checksum, ShardReadError> {
        let mut checksum = Checksum::default();
        self.scan(history, at, |object| checksum.insert(object.key(), object.uid(), object.rv())).await?;
        Ok(checksum)
    }

    /// Whether the objects have this digest. False if the revision has left the window.
    async fn matches_digest(&self, digest: &MirrorDigest) -> bool {
        let mut local = MirrorDigest::new(digest.at());
        let scanned = self.scan(self.history(), digest.at(), |object| local.add(object)).await;
        scanned.is_ok() && local.is_same_in(&self.slots, digest)
    }

    async fn scan(
        &self,
        history: History,
        at: ResourceVersion,
        mut visit: impl FnMut(&Object),
    ) -> Result<(), ShardReadError> {
        let mut request = SnapshotRequest {
            history,
            interest: Arc::new(Interest::everything()),
            slots: self.slots,
            at,
            from: None,
            max_objects: SCAN_CHUNK_OBJECTS,
        };
        loop {
            let chunk = self.snapshot(&request)?;
            chunk.objects.iter().for_each(|object| visit(object));
            let Some(last) = chunk.next else { return Ok(()) };
            request.from = Some(SnapshotStart::Behind(last));
            tokio::task::yield_now().await;
        }
    }
}
