//! Encodes the Tables of lists and watch events, with the clock cells as of the apiserver's time of sending.

use std::sync::Arc;

use bytes::Bytes;
use weir_core::mirror::MirrorFacts;
use weir_core::object::watch_line::WatchKind;
use weir_core::{Object, ResourceVersion, table};
use weir_upstream::ServerClock;

use super::body::Segments;
use super::prefixed::PrefixedBatch;

/// A Table up to its metadata.
const TABLE_HEAD: &str = r#"{"kind":"Table","apiVersion":"meta.k8s.io/v1","metadata":"#;

/// The bytes that are reserved for the start of a row: the cells of a typical pod, and the object's type.
const ROW_HEAD_BYTES: usize = 256;

/// The encoder of one watch's events, each of which is a Table with one row.
#[derive(Clone, Debug)]
pub(super) struct TableEvents {
    /// The column definitions, until the first event has carried them.
    pub(super) columns: Option<Bytes>,
    pub(super) clock: ServerClock,
}

/// The start of a list, up to the array of rows.
pub(super) fn list_head(facts: &MirrorFacts, metadata: &str) -> Bytes {
    let mut head = Vec::new();
    write_head(metadata, &table::column_definitions(facts), &mut head);
    head.into()
}

/// Appends rows of a list. The first row of the list opens the array.
pub(super) fn push_rows(rows: &[Arc<Object>], is_first_batch: bool, clock: &ServerClock, to: &mut Segments) {
    let now = clock.now();
    let mut batch = PrefixedBatch::with_capacity(rows.len(), ROW_HEAD_BYTES);
    for (index, row) in rows.iter().enumerate() {
        let head = batch.header();
        head.push(if is_first_batch && index == 0 { b'[' } else { b',' });
        let rest = table::write_row(row, now, head);
        batch.part(rest);
    }
    batch.push(b"}", to);
}

impl TableEvents {
    pub(super) fn new(facts: &MirrorFacts) -> Self {
        Self { columns: Some(table::column_definitions(facts)), clock: ServerClock::default() }
    }

    /// Appends events of objects.
    pub(super) fn push<'a>(
        &mut self,
        events: impl ExactSizeIterator<Item = (WatchKind, &'a Object)>,
        to: &mut Segments,
    ) {
        let now = self.clock.now();
        let mut batch = PrefixedBatch::with_capacity(events.len(), 2 * ROW_HEAD_BYTES);
        for (kind, row) in events {
            let head = batch.header();
            self.write_event_head(kind, row.rv(), head);
            head.push(b'[');
            let rest = table::write_row(row, now, head);
            batch.part(rest);
        }
        batch.push(b"}]}}\n", to);
    }

    /// Encodes a BOOKMARK event, given the object from the mirror's bookmark template.
    pub(super) fn bookmark(&mut self, at: ResourceVersion, object: &[u8]) -> Bytes {
        let mut event = Vec::new();
        self.write_event_head(WatchKind::Bookmark, at, &mut event);
        event.extend_from_slice(table::rows_of_bookmark(object));
        event.extend_from_slice(b"}}\n");
        event.into()
    }

    fn write_event_head(&mut self, kind: WatchKind, at: ResourceVersion, to: &mut Vec<u8>) {
        to.extend_from_slice(format!(r#"{{"type":"{}","object":"#, kind.as_str()).as_bytes());
        let columns = self.columns.take().unwrap_or(Bytes::from_static(b"null"));
        write_head(&format!(r#"{{"resourceVersion":"{at}"}}"#), &columns, to);
    }
}

fn write_head(metadata: &str, columns: &[u8], to: &mut Vec<u8>) {
    to.extend_from_slice(TABLE_HEAD.as_bytes());
    to.extend_from_slice(metadata.as_bytes());
    to.extend_from_slice(br#","columnDefinitions":"#);
    to.extend_from_slice(columns);
    to.extend_from_slice(br#","rows":"#);
}
