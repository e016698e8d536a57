//! Copies the snapshot and log of one replica.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::timeout;
use tonic::{Status, Streaming};
use weir_core::interest::Interest;
use weir_core::message::{
    Change, ChangeKind, EventKind, FeedMessage, InterestEvent, ListChunk, ListId, LogRequest,
    SnapshotRequest, Unanswered,
};
use weir_core::mirror::MirrorSpec;
use weir_core::statement::Statement;
use weir_core::window::Window;
use weir_core::{History, Object, ResourceVersion, SlotSet};
use weir_daemon::peer::DialError;
use weir_proto::ProtocolError;
use weir_proto::read::{List, ListAnswer, Log, LogAnswer};

use super::Donor;
use crate::peers::{PeerNodes, WindowRequestError};
use crate::shard::cell::ShardCell;
use crate::store::StoreTime;

/// For each attempt, the copy starts at the floor plus the window's length divided by this number. The floor
/// advances during a copy, so each retry starts further from it.
const PARTS: [u64; 4] = [64, 8, 2, 1];

/// The timeout for one message from the donor. Snapshots arrive in messages of about 256 KiB.
const PIECE_LIMIT: Duration = Duration::from_secs(10);

/// The most rounds of catching up with the donor's log. Each covers the changes made during the previous one,
/// so they get shorter; the feed supplies the rest.
const MAX_ROUNDS: usize = 8;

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
    #[error("the donor was lost")]
    Lost(#[source] Box<Status>),
    /// A response is malformed.
    #[error("read the donor's answer")]
    Protocol(#[from] ProtocolError),
    /// The donor cannot serve the requested revisions or slots.
    #[error("the donor cannot answer")]
    Unanswered(#[from] Unanswered),
    /// A response was truncated.
    #[error("the donor's answer was cut short")]
    Short,
    /// The donor timed out.
    #[error("nothing from the donor within {PIECE_LIMIT:?}")]
    Silent,
    /// The donor no longer has content of this history.
    #[error("the donor holds another history now")]
    Changed,
}

/// A snapshot with its log, or only a log for catching up.
#[derive(Debug)]
pub(super) struct Copy {
    history: History,
    at: ResourceVersion,
    pages: Vec<Vec<Arc<Object>>>,
    log: Vec<Statement<Change>>,
}

/// A copy in progress from one donor.
struct Copying<'a> {
    nodes: &'a PeerNodes,
    donor: &'a Donor,
    spec: &'a MirrorSpec,
    slots: SlotSet,
    everything: Arc<Interest>,
}

/// Copies a donor's content for the given slots.
pub(super) async fn from_donor(
    nodes: &PeerNodes,
    donor: &Donor,
    spec: &MirrorSpec,
    slots: SlotSet,
) -> Result<Copy, CopyError> {
    let copying = Copying { nodes, donor, spec, slots, everything: Arc::new(Interest::everything()) };
    let mut failed = CopyError::Changed;
    for part in PARTS {
        let window = copying.window().await?;
        match copying.copy_from(begin(window, part)).await {
            Err(CopyError::Unanswered(error @ Unanswered::TooOld { .. })) => failed = error.into(),
            copied => return copied,
        }
    }
    Err(failed)
}

/// Copies a donor's log after a position, without a snapshot.
pub(super) async fn log_of(
    nodes: &PeerNodes,
    donor: &Donor,
    spec: &MirrorSpec,
    (slots, after): (SlotSet, ResourceVersion),
) -> Result<Copy, CopyError> {
    let copying = Copying { nodes, donor, spec, slots, everything: Arc::new(Interest::everything()) };
    copying.go_on(Copy { history: donor.history, at: after, pages: Vec::new(), log: Vec::new() }).await
}

/// The revision `1 / part` of the way from floor to frontier.
fn begin(window: Window, part: u64) -> ResourceVersion {
    let Window { floor, frontier } = window;
    ResourceVersion::new(floor.get() + (frontier.get() - floor.get()) / part)
}

// === impl Copying ===

impl Copying<'_> {
    async fn window(&self) -> Result<Window, CopyError> {
        let mirror = &self.spec.id;
        let windows = self.nodes.windows(&self.donor.address, std::slice::from_ref(mirror)).await?;
        let one = windows.mirrors.into_iter().find(|one| one.mirror == *mirror);
        let one = one.filter(|one| one.history == self.donor.history);
        one.and_then(|one| one.window).ok_or(CopyError::Changed)
    }

    async fn copy_from(&self, at: ResourceVersion) -> Result<Copy, CopyError> {
        let pages = self.snapshot(at).await?;
        self.go_on(Copy { history: self.donor.history, at, pages, log: Vec::new() }).await
    }

    /// Appends the log up to the donor's frontier.
    async fn go_on(&self, mut copy: Copy) -> Result<Copy, CopyError> {
        for _ in 0..MAX_ROUNDS {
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
            interest: self.everything.clone(),
            slots: self.slots,
            at,
            from: None,
            max_objects: usize::MAX,
        };
        let list = List::of(&self.spec.id, &request, self.spec.schema.table())?;
        let mut client = self.nodes.shard_client(&self.donor.address).await?;
        let mut answers = client.list(weir_proto::wire::List::from(&list)).await.map_err(lost)?.into_inner();
        let mut pages = Vec::new();
        loop {
            match ListAnswer::read(next(&mut answers).await?, &self.spec.schema)? {
                ListAnswer::Unanswered(unanswered) => return Err(unanswered.into()),
                ListAnswer::Chunk(chunk) => {
                    pages.push(chunk.objects);
                    if chunk.next.is_none() {
                        return Ok(pages);
                    }
                }
            }
        }
    }

    /// Appends the log up to `to`.
    async fn log(&self, copy: &mut Copy, to: ResourceVersion) -> Result<(), CopyError> {
        let request = LogRequest {
            history: self.donor.history,
            interest: self.everything.clone(),
            slots: self.slots,
            after: copy.frontier(),
            to,
        };
        let log = Log::of(&self.spec.id, &request, self.spec.schema.table())?;
        let mut client = self.nodes.shard_client(&self.donor.address).await?;
        let mut answers = client.log(weir_proto::wire::Log::from(&log)).await.map_err(lost)?.into_inner();
        while copy.frontier() < to {
            match LogAnswer::read(next(&mut answers).await?, &self.spec.schema)? {
                LogAnswer::Unanswered(unanswered) => return Err(unanswered.into()),
                LogAnswer::Statement { range, statement } => {
                    let is_asked = range.mirror == self.spec.id && range.slots == self.slots;
                    if !is_asked || statement.after() != copy.frontier() {
                        return Err(ProtocolError::Invalid("log_statement.after").into());
                    }
                    copy.log.push(statement.filter_map(change_of));
                }
            }
        }
        Ok(())
    }
}

/// Receives the next message. The end of the stream is an error.
async fn next<T>(answers: &mut Streaming<T>) -> Result<T, CopyError> {
    let next = timeout(PIECE_LIMIT, answers.message()).await.map_err(|_| CopyError::Silent)?;
    next.map_err(lost)?.ok_or(CopyError::Short)
}

fn lost(status: Status) -> CopyError {
    CopyError::Lost(Box::new(status))
}

/// Recovers the change from an event of the unfiltered interest, which sees every change unaltered.
fn change_of(event: &InterestEvent) -> Option<Change> {
    let InterestEvent { rv, kind, object } = event;
    let kind = match kind {
        EventKind::Added | EventKind::Modified => ChangeKind::Put,
        EventKind::Deleted => ChangeKind::Delete,
    };
    Some(Change { rv: *rv, kind, object: object.clone() })
}

// === impl Copy ===

impl Copy {
    /// The numbers of objects and events.
    pub(super) fn size(&self) -> (usize, usize) {
        let objects = self.pages.iter().map(Vec::len).sum();
        (objects, self.log.iter().map(|statement| statement.events().len()).sum())
    }

    fn frontier(&self) -> ResourceVersion {
        self.log.last().map_or(self.at, Statement::to)
    }

    /// Applies the copy to a node as feed messages, without yielding, so that the node is at the snapshot's
    /// old revision only briefly. Returns the resulting window.
    pub(super) fn install(self, into: &ShardCell, now: StoreTime) -> Option<Window> {
        let Self { history, at, pages, log } = self;
        let (list, count) = (ListId(rand::random()), pages.len());
        let chunks = pages.into_iter().zip(0..).map(|(objects, seq)| {
            let is_last = seq as usize + 1 == count;
            FeedMessage::List(ListChunk { list, at, seq, is_last, objects })
        });
        let restored = (history > into.history()).then_some(FeedMessage::Restored(history));
        for message in restored.into_iter().chain(chunks).chain(log.into_iter().map(FeedMessage::Statement)) {
            if into.on_feed(message, now).is_err() {
                // The node was reset concurrently; its feed will continue from its current position.
                break;
            }
        }
        into.window()
    }
}
