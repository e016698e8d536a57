//! Streams an interest's log as contiguous statements. The floor is checked again for each, and the response
//! never goes beyond the store's frontier.

use std::sync::Arc;

use tonic::Status;
use weir_core::ResourceVersion;
use weir_core::message::{InterestEvent, LogRequest};
use weir_core::statement::Statement;
use weir_daemon::peer::Caller;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::read::LogAnswer;
use weir_proto::{MirrorRange, wire};

use super::Serving;
use super::sender::{Lost, Out};
use crate::host::Hosted;
use crate::shard::cell::ShardCell;

/// A log read in progress.
struct Replay {
    cell: Arc<ShardCell>,
    range: MirrorRange,
    /// The remainder of the request.
    request: LogRequest,
}

/// Streams statements until `to` or the frontier is reached, or a chunk cannot be served.
pub(super) async fn run(
    (serving, caller): (Arc<Serving>, Caller),
    hosted: Arc<Hosted>,
    request: LogRequest,
    out: Out<wire::LogAnswer>,
) {
    let _room = tokio::select! {
        biased;
        () = out.gone() => return,
        () = out.stopping() => return out.end(Lost::Stopping.into()).await,
        room = serving.bulk.enter(caller) => room,
    };
    let range = MirrorRange { mirror: hosted.id().clone(), slots: request.slots };
    let replay = Replay { cell: hosted.cell.clone(), range, request };
    if let Err(lost) = replay.answer(&out).await {
        out.end(Status::from(lost)).await;
    }
}

// === impl Replay ===

impl Replay {
    /// Always sends the first statement, but does not repeat a frontier that has not advanced.
    async fn answer(mut self, out: &Out<wire::LogAnswer>) -> Result<(), Lost> {
        let begin = self.request.after;
        loop {
            let statement = match self.cell.log(&self.request) {
                Ok(statement) => statement,
                Err(unanswered) => {
                    return out.send((&LogAnswer::Unanswered(unanswered)).into()).await;
                }
            };
            let (after, to) = (self.request.after, statement.to());
            if to > after || after == begin {
                for statement in messages(&statement) {
                    let answer = LogAnswer::Statement { range: self.range.clone(), statement };
                    out.send((&answer).into()).await?;
                }
            }
            if to == after || to >= self.request.to {
                return Ok(());
            }
            self.request.after = to;
            tokio::task::yield_now().await;
        }
    }
}

/// Splits a statement into messages of bounded size.
fn messages(statement: &Statement<InterestEvent>) -> impl Iterator<Item = Statement<InterestEvent>> {
    let mut left = Some((statement.after(), statement.events()));
    std::iter::from_fn(move || {
        let (after, events) = left.take()?;
        let (part, rest) = events.split_at(first(events));
        let to = match (rest, part.last()) {
            ([], _) | (_, None) => statement.to(),
            (_, Some(last)) => {
                left = Some((last.rv, rest));
                last.rv
            }
        };
        Some(part_of(statement, (after, to), part))
    })
}

/// The number of events that fill one message.
fn first(events: &[InterestEvent]) -> usize {
    let mut bytes = 0;
    let is_room = |event: &&InterestEvent| {
        let has_room = bytes < BATCH_BYTES;
        bytes += event.object.bytes().len() + event.object.key().as_str().len();
        has_room
    };
    events.iter().take_while(is_room).count()
}

fn part_of(
    whole: &Statement<InterestEvent>,
    (after, to): (ResourceVersion, ResourceVersion),
    events: &[InterestEvent],
) -> Statement<InterestEvent> {
    Statement::new(whole.source(), after, to, events.to_vec()).expect("a part of what rises strictly rises")
}
