//! Copies the snapshot and log of one replica, or of several nodes that each hold a part of the slots.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::timeout;
use tonic::{Status, Streaming};
use weir_core::interest::Interest;
use weir_core::message::{
    Change, ChangeKind, EventKind, FeedMessage, InterestEvent, ListChunk, ListId, LogRequest, ShardReadError,
    SnapshotRequest,
};
use weir_core::mirror::MirrorSpec;
use weir_core::statement::Statement;
use weir_core::window::Window;
use weir_core::{History, Object, ResourceVersion, SlotSet};
use weir_peer::DialError;
use weir_proto::ProtocolError;
use weir_proto::read::{List, ListResponse, Log, LogResponse};

use super::Donor;
use crate::peers::{PeerNodes, WindowRequestError};
use crate::shard::cell::ShardCell;
use crate::store::StoreTime;

/// For each attempt, the copy starts at the floor plus the window's length divided by this number. The floor
/// advances during a copy, so each retry starts further from it.
const START_DIVISORS: [u64; 4] = [64, 8, 2, 1];

/// The timeout for one message from the donor. Snapshots arrive in messages of about 256 KiB.
const MESSAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The most rounds of catching up with the donor's log. Each covers the changes made during the previous one,
/// so they get shorter; the feed supplies the rest.
const MAX_CATCH_UP_ROUNDS: usize = 8;

/// The reason why a copy failed.
#[derive(Debug, thiserror::Error)]
pub enum CopyError {
    /// The connection could not be established.
    #[error(transparent)]
    Dial(#[from] DialError),
    /// The request for the donor's window failed.
    #[error(transparent)]
    Ask(#[from] WindowRequestError),
    /// The donor returned an error, or the connection was lost.
    #[error("request to the donor failed")]
    Lost(#[source] Box<Status>),
    /// A response is malformed.
    #[error("invalid response from the donor")]
    Protocol(#[from] ProtocolError),
    /// The donor cannot serve the requested revisions or slots.
    #[error("the donor cannot serve the request")]
    Read(#[from] ShardReadError),
    /// A response was truncated.
    #[error("the donor's response is truncated")]
    Short,
    /// The donor timed out.
    #[error("no message from the donor within {MESSAGE_TIMEOUT:?}")]
    Silent,
    /// The donor no longer has content of this history.
    #[error("the donor's history has changed")]
    Changed,
}

/// A snapshot with its log, or only a log for catching up.
#[derive(Debug)]
pub(super) struct ReplicaCopy {
    history: History,
    at: ResourceVersion,
    pages: Vec<Vec<Arc<Object>>>,
    log: Vec<Statement<Change>>,
}

/// A copy in progress from one donor.
pub(super) struct DonorClient<'a> {
    pub(super) nodes: &'a PeerNodes,
    pub(super) donor: &'a Donor,
    pub(super) spec: &'a MirrorSpec,
    pub(super) slots: SlotSet,
}

/// The revision `1 / divisor` of the way from floor to frontier.
fn start_revision(window: Window, divisor: u64) -> ResourceVersion {
    let Window { floor, frontier } = window;
    ResourceVersion::new(floor.get() + (frontier.get() - floor.get()) / divisor)
}

/// Copies the content of donors with disjoint slots, for the revisions that all of them have.
pub(super) async fn fetch_all(parts: &[DonorClient<'_>]) -> Result<ReplicaCopy, CopyError> {
    let mut last_error = CopyError::Changed;
    for divisor in START_DIVISORS {
        let windows = try_join_all(parts.iter().map(DonorClient::window)).await?;
        let common = windows
            .into_iter()
            .reduce(|a, b| Window { floor: a.floor.max(b.floor), frontier: a.frontier.min(b.frontier) });
        let common = common.filter(|common| common.floor <= common.frontier).ok_or(CopyError::Changed)?;
        let at = start_revision(common, divisor);
        match try_join_all(parts.iter().map(|part| part.copy_from(at))).await {
            Err(CopyError::Read(error @ ShardReadError::TooOld { .. })) => last_error = error.into(),
            copies => {
                let mut copies = copies?.into_iter();
                let first = copies.next().ok_or(CopyError::Changed)?;
                return copies.try_fold(first, ReplicaCopy::join);
            }
        }
    }
    Err(last_error)
}

impl DonorClient<'_> {
    /// Copies the donor's log after a position, without a snapshot.
    pub(super) async fn fetch_log(&self, after: ResourceVersion) -> Result<ReplicaCopy, CopyError> {
        let copy = ReplicaCopy { history: self.donor.history, at: after, pages: Vec::new(), log: Vec::new() };
        self.catch_up(copy).await
    }

    async fn window(&self) -> Result<Window, CopyError> {
        let mirror = &self.spec.id;
        let windows = self.nodes.windows(&self.donor.address, std::slice::from_ref(mirror)).await?;
        let entry = windows.mirrors.into_iter().find(|entry| entry.mirror == *mirror);
        let entry = entry.filter(|entry| entry.history == self.donor.history);
        entry.and_then(|entry| entry.window).ok_or(CopyError::Changed)
    }

    /// Copies the snapshot at `at`, and the log after it.
    pub(super) async fn copy_from(&self, at: ResourceVersion) -> Result<ReplicaCopy, CopyError> {
        let pages = self.snapshot(at).await?;
        self.catch_up(ReplicaCopy { history: self.donor.history, at, pages, log: Vec::new() }).await
    }

    /// Appends the log up to the donor's frontier.
    async fn catch_up(&self, mut copy: ReplicaCopy) -> Result<ReplicaCopy, CopyError> {
        for _ in 0..MAX_CATCH_UP_ROUNDS {
            let to = self.window().await?.frontier;
            if copy.frontier() >= to {
                break;
            }
            self.log(&mut copy, to).await?;
        }
        Ok(copy)
    }

    async fn snapshot(&self, at: ResourceVersion) -> Result<Vec<Vec<Arc<Object>>>, CopyError> {
        let request = SnapshotRequest {
            history: self.donor.history,
            interest: Arc::new(Interest::everything()),
            slots: self.slots,
            at,
            from: None,
            max_objects: usize::MAX,
        };
        let list = List::of(&self.spec.id, &request, self.spec.schema.table())?;
        let mut client = self.nodes.shard_client(&self.donor.address).await?;
        let mut responses =
            client.list(weir_proto::wire::List::from(&list)).await.map_err(rpc_error)?.into_inner();
        let mut pages = Vec::new();
        loop {
            match ListResponse::read(next_message(&mut responses).await?, &self.spec.schema)? {
                ListResponse::Error(reason) => return Err(reason.into()),
                ListResponse::Entries(_) => {
                    return Err(ProtocolError::Invalid("list_response.entries").into());
                }
                ListResponse::Chunk(chunk) => {
                    pages.push(chunk.objects);
                    if chunk.next.is_none() {
                        return Ok(pages);
                    }
                }
            }
        }
    }

    /// Appends the log up to `to`.
    async fn log(&self, copy: &mut ReplicaCopy, to: ResourceVersion) -> Result<(), CopyError> {
        let request = LogRequest {
            history: self.donor.history,
            interest: Arc::new(Interest::everything()),
            slots: self.slots,
            after: copy.frontier(),
            to,
        };
        let log = Log::of(&self.spec.id, &request, self.spec.schema.table())?;
        let mut client = self.nodes.shard_client(&self.donor.address).await?;
        let mut responses =
            client.log(weir_proto::wire::Log::from(&log)).await.map_err(rpc_error)?.into_inner();
        while copy.frontier() < to {
            match LogResponse::read(next_message(&mut responses).await?, &self.spec.schema)? {
                LogResponse::Error(reason) => return Err(reason.into()),
                LogResponse::Statement { range, statement } => {
                    let is_requested_range = range.mirror == self.spec.id && range.slots == self.slots;
                    if !is_requested_range || statement.after() != copy.frontier() {
                        return Err(ProtocolError::Invalid("log_statement.after").into());
                    }
                    copy.log.push(statement.filter_map(to_change));
                }
            }
        }
        Ok(())
    }
}

/// Receives the next message. The end of the stream is an error.
async fn next_message<T>(responses: &mut Streaming<T>) -> Result<T, CopyError> {
    let next = timeout(MESSAGE_TIMEOUT, responses.message()).await.map_err(|_| CopyError::Silent)?;
    next.map_err(rpc_error)?.ok_or(CopyError::Short)
}

fn rpc_error(status: Status) -> CopyError {
    CopyError::Lost(Box::new(status))
}

/// Recovers the change from an event of the unfiltered interest, which sees every change unaltered.
fn to_change(event: &InterestEvent) -> Option<Change> {
    let InterestEvent { rv, kind, object } = event;
    let kind = match kind {
        EventKind::Added | EventKind::Modified => ChangeKind::Put,
        EventKind::Deleted => ChangeKind::Delete,
    };
    Some(Change { rv: *rv, kind, object: object.clone() })
}

impl ReplicaCopy {
    pub(super) fn object_count(&self) -> usize {
        self.pages.iter().map(Vec::len).sum()
    }

    pub(super) fn event_count(&self) -> usize {
        self.log.iter().map(|statement| statement.events().len()).sum()
    }

    fn frontier(&self) -> ResourceVersion {
        self.log.last().map_or(self.at, Statement::to)
    }

    /// Joins copies of disjoint slots that start at the same revision. The log ends where the shorter one does.
    fn join(self, other: Self) -> Result<Self, CopyError> {
        let (mut joined, longer) =
            if self.frontier() <= other.frontier() { (self, other) } else { (other, self) };
        joined.pages.extend(longer.pages);
        if let Some(last) = joined.log.last() {
            let changes = joined.log.iter().chain(&longer.log).flat_map(Statement::events);
            let mut changes: Vec<_> = changes.filter(|change| change.rv <= last.to()).cloned().collect();
            changes.sort_by(|a, b| (a.rv, a.object.key()).cmp(&(b.rv, b.object.key())));
            // Two writes at one revision come from different histories.
            let whole = Statement::new(last.source(), joined.at, last.to(), changes);
            joined.log = vec![whole.map_err(|_| CopyError::Changed)?];
        }
        Ok(joined)
    }

    /// Applies the copy to a shard as feed messages, without yielding, so that the shard is at the snapshot's
    /// old revision only briefly. Returns the resulting window.
    pub(super) fn install(self, cell: &ShardCell, now: StoreTime) -> Option<Window> {
        let Self { history, at, pages, log } = self;
        let list = ListId(rand::random());
        let count = pages.len();
        let chunks = pages.into_iter().zip(0..).map(|(objects, seq)| {
            let is_last = seq as usize + 1 == count;
            FeedMessage::List(ListChunk { list, at, seq, is_last, objects })
        });
        let restored = (history > cell.history()).then_some(FeedMessage::Restored(history));
        for message in restored.into_iter().chain(chunks).chain(log.into_iter().map(FeedMessage::Statement)) {
            if cell.on_feed(message, now).is_err() {
                // The shard was reset concurrently; its feed will continue from its current position.
                break;
            }
        }
        cell.window()
    }
}

#[cfg(test)]
mod tests {
    use weir_core::statement::SourceId;

    use super::*;

    #[test]
    fn a_joined_copy_claims_no_revision_that_a_part_lacks() {
        let at = ResourceVersion::new(1);
        let up_to = |to: Option<u64>| {
            let log = to.map(|to| Statement::nothing(SourceId(1), at, ResourceVersion::new(to)));
            ReplicaCopy { history: History::default(), at, pages: Vec::new(), log: Vec::from_iter(log) }
        };
        for (first, second, frontier) in [(Some(5), Some(9), 5), (Some(9), Some(5), 5), (Some(9), None, 1)] {
            assert_eq!(up_to(first).join(up_to(second)).unwrap().frontier().get(), frontier);
        }
    }
}
