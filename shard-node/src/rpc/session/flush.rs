//! Packs the shards' messages, in order, into flushes of bounded size. A statement that does not fit is split
//! after a revision. Each part has all events of its interval, so it is valid even if the rest never arrives.
//!
//! Object bytes are neither copied nor encoded here; they are encoded once, into the connection's buffer.
//! Flushes are not shared between sessions: a statement starts where the previous one on its session ended,
//! so under load no two are equal, and an idle session only sends about 30 bytes occasionally.

use weir_core::message::{Delivery, FromNode as ShardMessage};
use weir_core::statement::Statement;
use weir_proto::limits::BATCH_BYTES;
use weir_proto::session::{FlushEntry, MirrorNumber};
use weir_proto::wire;

use crate::rpc::batch::encoded_size;

/// The approximate encoded size of a part and of a tag, excluding objects.
const PART_BYTES: usize = 40;
const TAG_BYTES: usize = 10;

/// A builder of flushes.
#[derive(Debug, Default)]
struct FlushBuilder {
    done: Vec<wire::FromNode>,
    parts: Vec<wire::FlushEntry>,
    bytes: usize,
}

/// Builds at least one message: an empty flush is a heartbeat.
pub(super) fn messages(parts: &[(MirrorNumber, FlushEntry)]) -> Vec<wire::FromNode> {
    let mut builder = FlushBuilder::default();
    for (mirror, part) in parts {
        match part {
            FlushEntry::Node(ShardMessage::Statement(statement)) => {
                builder.push_statement(*mirror, statement);
            }
            FlushEntry::Node(_) | FlushEntry::Floor(_) => {
                builder.close_if_full();
                builder.push(*mirror, part.into());
            }
        }
    }
    builder.finish()
}

impl FlushBuilder {
    fn push(&mut self, mirror: MirrorNumber, part: wire::flush_entry::Message) {
        self.parts.push(wire::FlushEntry { mirror: mirror.get(), message: Some(part) });
        self.bytes += PART_BYTES;
    }

    fn push_statement(&mut self, mirror: MirrorNumber, statement: &Statement<Delivery>) {
        let source = statement.source().0;
        let part = |after, to, events| {
            wire::flush_entry::Message::Statement(wire::SessionStatement { source, after, to, events })
        };
        let mut after = statement.after().get();
        let mut events: Vec<wire::Delivery> = Vec::new();
        for revision in statement.events().chunk_by(|a, b| a.rv == b.rv) {
            if self.bytes >= BATCH_BYTES
                && let Some(to) = events.last().map(|last| last.rv)
            {
                self.push(mirror, part(after, to, std::mem::take(&mut events)));
                after = to;
            }
            self.close_if_full();
            self.bytes += revision.iter().map(size).sum::<usize>();
            events.extend(revision.iter().map(wire::Delivery::from));
        }
        self.push(mirror, part(after, statement.to().get(), events));
    }

    fn close_if_full(&mut self) {
        if self.bytes >= BATCH_BYTES {
            self.close();
        }
    }

    fn close(&mut self) {
        self.bytes = 0;
        let flush = wire::Flush { entries: std::mem::take(&mut self.parts) };
        self.done.push(wire::FromNode { message: Some(wire::from_node::Message::Flush(flush)) });
    }

    fn finish(mut self) -> Vec<wire::FromNode> {
        if self.done.is_empty() || !self.parts.is_empty() {
            self.close();
        }
        self.done
    }
}

fn size(delivery: &Delivery) -> usize {
    let Delivery { rv: _, present, gone, tags } = delivery;
    let objects = present.iter().chain(gone);
    let bytes: usize = objects.map(|object| encoded_size(object)).sum();
    bytes + PART_BYTES + tags.len() * TAG_BYTES
}

#[cfg(test)]
mod tests;
