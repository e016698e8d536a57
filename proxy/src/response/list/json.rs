//! JSON envelopes for lists and objects.

use std::sync::Arc;

use bytes::Bytes;
use weir_core::Object;
use weir_core::mirror::{JsonLayout, MirrorFacts, MirrorSpec, Representation};
use weir_upstream::ServerClock;

use super::{Envelope, ListMeta};
use crate::request::ResponseFormat;
use crate::response::body::Segments;
use crate::response::pretty::Indenter;
use crate::response::table;

/// The JSON item encoder.
pub(super) struct ItemEncoder {
    representation: Representation,
    /// Replaces each item's opening brace, if items carry `kind` and `apiVersion`.
    type_meta: Option<Bytes>,
    indenter: Option<Indenter>,
    clock: ServerClock,
}

pub(super) fn envelope(spec: &MirrorSpec, facts: &MirrorFacts, meta: &ListMeta) -> Envelope {
    if spec.id.representation.has_columns() {
        // Upstream leaves `shardInfo` out of a Table.
        let head =
            table::list_head(facts, &metadata(&ListMeta { shard: None, ..meta.clone() }, spec.layout()));
        return Envelope { head, tail: Bytes::from_static(b"}\n"), declared_bytes: None };
    }
    let (kind, api_version) = (&facts.list_kind, spec.api_version());
    let meta = metadata(meta, spec.layout());
    let (head, tail) = match spec.layout() {
        JsonLayout::Struct | JsonLayout::Metadata => (
            format!(r#"{{"kind":"{kind}","apiVersion":"{api_version}","metadata":{meta},"items":"#),
            "}\n".to_owned(),
        ),
        JsonLayout::Alphabetical => (
            format!(r#"{{"apiVersion":"{api_version}","items":"#),
            format!(r#","kind":"{kind}","metadata":{meta}}}"#) + "\n",
        ),
    };
    Envelope { head: head.into(), tail: tail.into(), declared_bytes: None }
}

pub(super) fn object(spec: &MirrorSpec, object: &Object) -> Segments {
    let mut segments = Segments::default();
    match spec.layout() {
        JsonLayout::Struct | JsonLayout::Metadata => {
            segments.push(type_meta(spec));
            segments.push(object.bytes().slice(1..));
        }
        JsonLayout::Alphabetical => segments.push(object.bytes().clone()),
    }
    segments.push(Bytes::from_static(b"\n"));
    segments
}

/// An object's opening brace, followed by its `kind` and `apiVersion`.
fn type_meta(spec: &MirrorSpec) -> Bytes {
    format!(r#"{{"kind":"{}","apiVersion":"{}","#, spec.kind, spec.api_version()).into()
}

/// Encodes `metadata` in upstream's key order.
fn metadata(meta: &ListMeta, layout: JsonLayout) -> String {
    let ListMeta { at, continue_token, remaining, shard } = meta;
    let version = format!(r#""resourceVersion":"{at}""#);
    let token = format!(r#""continue":"{continue_token}""#);
    let remaining = remaining.map(|count| format!(r#""remainingItemCount":{count}"#));
    let shard = shard.as_ref().map(|selector| format!(r#""shardInfo":{{"selector":"{selector}"}}"#));
    let parts: Vec<String> = match layout {
        JsonLayout::Struct | JsonLayout::Metadata => {
            let token = (!continue_token.is_empty()).then_some(token);
            [Some(version), token, remaining, shard].into_iter().flatten().collect()
        }
        JsonLayout::Alphabetical => {
            [Some(token), remaining, Some(version), shard].into_iter().flatten().collect()
        }
    };
    format!("{{{}}}", parts.join(","))
}

impl ItemEncoder {
    pub(super) fn new(spec: &MirrorSpec, format: ResponseFormat, clock: &ServerClock) -> Self {
        let representation = spec.id.representation;
        let type_meta = matches!(representation, Representation::Metadata(_)).then(|| type_meta(spec));
        let indenter = format.is_pretty.then(Indenter::default);
        Self { representation, type_meta, indenter, clock: clock.clone() }
    }

    /// Appends items. With `is_first`, they open the array.
    pub(super) fn push(&self, objects: &[Arc<Object>], is_first: bool, chunk: &mut Segments) {
        if self.representation.has_columns() {
            return table::push_rows(objects, is_first, &self.clock, chunk);
        }
        for (index, object) in objects.iter().enumerate() {
            chunk.push(Bytes::from_static(if is_first && index == 0 { b"[" } else { b"," }));
            match &self.type_meta {
                Some(type_meta) => {
                    chunk.push(type_meta.clone());
                    chunk.push(object.bytes().slice(1..));
                }
                None => chunk.push(object.bytes().clone()),
            }
        }
    }

    /// Closes the item array.
    pub(super) fn end(&self, has_items: bool, chunk: &mut Segments) {
        let end = match self.representation {
            _ if has_items => "]",
            Representation::Metadata(_) => "null",
            Representation::Objects(_) | Representation::Table => "[]",
        };
        chunk.push(Bytes::from_static(end.as_bytes()));
    }

    /// Indents a chunk if the client asked for pretty JSON.
    pub(super) fn finish(&mut self, chunk: Segments) -> Segments {
        match &mut self.indenter {
            Some(indenter) => indenter.indent(&chunk).into(),
            None => chunk,
        }
    }
}
