//! Splits objects and events into messages of about `BATCH_BYTES`.

use weir_core::Object;
use weir_core::message::Change;
use weir_core::statement::{Event, Statement, whole_revisions};
use weir_proto::limits::BATCH_BYTES;

/// The approximate encoded size of an object with its key.
pub(super) fn encoded_size(object: &Object) -> usize {
    object.bytes().len() + object.key().as_str().len()
}

/// The number of leading objects that fill one message. The last of them may cross the limit.
pub(super) fn batch_len<'a>(objects: impl Iterator<Item = &'a Object>) -> usize {
    batch_len_of(BATCH_BYTES, objects)
}

/// Like [`batch_len`], for messages of `limit` bytes.
pub(super) fn batch_len_of<'a>(limit: usize, objects: impl Iterator<Item = &'a Object>) -> usize {
    let mut bytes = 0;
    let fits = |object: &&Object| {
        let fits = bytes < limit;
        bytes += encoded_size(object);
        fits
    };
    objects.take_while(fits).count()
}

/// Splits a statement into one or more contiguous statements that each fill one message, and end with a revision.
pub(super) fn split_statement(statement: &Statement<Change>) -> impl Iterator<Item = Statement<Change>> {
    let mut remaining = Some((statement.after(), statement.events()));
    std::iter::from_fn(move || {
        let (after, events) = remaining.take()?;
        let fitting = batch_len(events.iter().map(|change| &*change.object));
        let (batch, rest) = events.split_at(whole_revisions(events, fitting));
        let to = batch.last().filter(|_| !rest.is_empty()).map_or(statement.to(), Event::rv);
        remaining = (!rest.is_empty()).then_some((to, rest));
        let part = Statement::new(statement.source(), after, to, batch.to_vec());
        Some(part.expect("a slice of ordered events is ordered"))
    })
}
