//! Streaming parser for JSON lists. The items of a Table are its rows.
//!
//! Custom resources put `metadata`, and so the list's resourceVersion, after the items, so the metadata is
//! only available from [`JsonReader::finish`]. Items are delimited by counting braces; the object scanner
//! validates them later.

mod capture;
#[cfg(test)]
mod tests;

use std::collections::HashMap;
use std::ops::Range;

use serde::Deserialize;
use serde::de::IgnoredAny;

use super::{ListEnvelope, ListError, MAX_VALUE_BYTES};
use capture::Capture;

/// An incremental parser for a JSON list.
#[derive(Default)]
pub(super) struct JsonReader {
    /// Buffered input.
    buffer: Vec<u8>,
    /// The read position in `buffer`.
    at: usize,
    /// The number of body bytes before `buffer`.
    dropped: u64,
    expecting: Expecting,
    has_items: bool,
    envelope: ListEnvelope,
}

/// The parser state: the token expected at the next non-whitespace byte.
#[derive(Default)]
enum Expecting {
    #[default]
    List,
    KeyOrEnd,
    Key,
    InKey(Capture),
    Colon(ListField),
    Value(ListField),
    InValue(ListField, Capture),
    CommaOrEnd,
    ItemOrEnd,
    Item,
    InItem(Capture),
    CommaOrEndOfItems,
    Nothing,
}

/// A top-level key of a list.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ListField {
    Kind,
    ApiVersion,
    Metadata,
    Items,
    Columns,
    Other,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ListMeta {
    #[serde(rename = "resourceVersion")]
    resource_version: Option<String>,
    #[serde(rename = "continue")]
    continue_token: Option<String>,
    #[serde(rename = "remainingItemCount")]
    remaining_item_count: Option<i64>,
    #[serde(rename = "shardInfo")]
    shard_info: Option<ShardInfo>,
    /// Deprecated and no longer set by kube-apiserver. Declared so that it does not count as unknown.
    #[serde(rename = "selfLink")]
    _self_link: IgnoredAny,
    #[serde(flatten)]
    unknown_fields: HashMap<String, IgnoredAny>,
}

#[derive(Deserialize)]
struct ShardInfo {
    selector: Option<String>,
}

impl JsonReader {
    /// Appends a chunk of the body. Drain `next_item` before pushing the next one.
    pub(super) fn push(&mut self, chunk: &[u8]) {
        let kept_from = match &self.expecting {
            Expecting::InKey(capture) | Expecting::InValue(_, capture) | Expecting::InItem(capture) => {
                self.at - capture.len()
            }
            _ => self.at,
        };
        self.buffer.drain(..kept_from);
        self.at -= kept_from;
        self.dropped += kept_from as u64;
        self.buffer.extend_from_slice(chunk);
    }

    /// Returns the next complete item, or `None` if more input is needed or no items remain.
    pub(super) fn next_item(&mut self) -> Result<Option<&[u8]>, ListError> {
        while self.peek().is_some() {
            if let Some(item) = self.step()? {
                return Ok(Some(&self.buffer[item]));
            }
        }
        Ok(None)
    }

    /// Returns the list's metadata. Call it after the body has ended and all items have been read.
    pub(super) fn finish(mut self) -> Result<ListEnvelope, ListError> {
        if self.next_item()?.is_some() || !matches!(self.expecting, Expecting::Nothing) {
            return Err(ListError::Cut { at: self.dropped + self.buffer.len() as u64 });
        }
        if !self.has_items {
            return Err(ListError::Items);
        }
        if self.envelope.resource_version.is_zero() {
            return Err(ListError::NoResourceVersion);
        }
        Ok(self.envelope)
    }

    /// Returns the next byte, skipping whitespace unless a value is being captured.
    fn peek(&mut self) -> Option<u8> {
        let captures =
            matches!(self.expecting, Expecting::InKey(_) | Expecting::InValue(..) | Expecting::InItem(_));
        loop {
            let byte = *self.buffer.get(self.at)?;
            if captures || !matches!(byte, b' ' | b'\t' | b'\n' | b'\r') {
                return Some(byte);
            }
            self.at += 1;
        }
    }

    /// Advances the state machine, given at least one buffered byte. Returns the range of an item if this
    /// step completes one.
    fn step(&mut self) -> Result<Option<Range<usize>>, ListError> {
        let byte = self.buffer[self.at];
        match std::mem::replace(&mut self.expecting, Expecting::Nothing) {
            Expecting::List => self.punctuation(byte == b'{', Expecting::KeyOrEnd)?,
            Expecting::KeyOrEnd if byte == b'}' => self.punctuation(true, Expecting::Nothing)?,
            Expecting::KeyOrEnd | Expecting::Key => self.begin(byte == b'"', Expecting::InKey)?,
            Expecting::InKey(capture) => {
                if let Some(key) = self.capture(capture, Expecting::InKey)? {
                    self.expecting = Expecting::Colon(self.field(key)?);
                }
            }
            Expecting::Colon(field) => self.punctuation(byte == b':', Expecting::Value(field))?,
            Expecting::Value(ListField::Items) if std::mem::replace(&mut self.has_items, true) => {
                return Err(ListError::Items);
            }
            Expecting::Value(ListField::Items) if byte == b'[' => {
                self.punctuation(true, Expecting::ItemOrEnd)?;
            }
            Expecting::Value(field) => self.begin(true, |capture| Expecting::InValue(field, capture))?,
            Expecting::InValue(field, capture) => {
                if let Some(value) = self.capture(capture, |capture| Expecting::InValue(field, capture))? {
                    self.record_field(field, value)?;
                    self.expecting = Expecting::CommaOrEnd;
                }
            }
            Expecting::CommaOrEnd if byte == b',' => self.punctuation(true, Expecting::Key)?,
            Expecting::CommaOrEnd => self.punctuation(byte == b'}', Expecting::Nothing)?,
            Expecting::ItemOrEnd if byte == b']' => self.punctuation(true, Expecting::CommaOrEnd)?,
            Expecting::ItemOrEnd | Expecting::Item => self.begin(byte == b'{', Expecting::InItem)?,
            Expecting::InItem(capture) => {
                let item = self.capture(capture, Expecting::InItem)?;
                if item.is_some() {
                    self.expecting = Expecting::CommaOrEndOfItems;
                }
                return Ok(item);
            }
            Expecting::CommaOrEndOfItems if byte == b',' => self.punctuation(true, Expecting::Item)?,
            Expecting::CommaOrEndOfItems => self.punctuation(byte == b']', Expecting::CommaOrEnd)?,
            Expecting::Nothing => return Err(self.unexpected()),
        }
        Ok(None)
    }

    /// Consumes one punctuation byte, or fails unless `is_valid`.
    fn punctuation(&mut self, is_valid: bool, next: Expecting) -> Result<(), ListError> {
        if !is_valid {
            return Err(self.unexpected());
        }
        self.at += 1;
        self.expecting = next;
        Ok(())
    }

    /// Starts capturing the value at the next byte, or fails unless `is_valid`.
    fn begin(&mut self, is_valid: bool, next: impl FnOnce(Capture) -> Expecting) -> Result<(), ListError> {
        if !is_valid {
            return Err(self.unexpected());
        }
        self.expecting = next(Capture::default());
        Ok(())
    }

    /// Continues a capture. Returns the value's range if it is complete; otherwise saves the state to resume
    /// from.
    fn capture(
        &mut self,
        mut capture: Capture,
        next: impl FnOnce(Capture) -> Expecting,
    ) -> Result<Option<Range<usize>>, ListError> {
        let start = self.at - capture.len();
        let end = capture.read(&self.buffer[start..]);
        self.at = start + capture.len();
        let Some(is_complete) = end else {
            self.at -= 1;
            return Err(self.unexpected());
        };
        if capture.len() > MAX_VALUE_BYTES {
            return Err(ListError::TooLong { at: self.dropped + start as u64 });
        }
        if !is_complete {
            self.expecting = next(capture);
            return Ok(None);
        }
        Ok(Some(start..self.at))
    }

    fn field(&self, key: Range<usize>) -> Result<ListField, ListError> {
        let key: String = self.read("a key", key)?;
        let is_table = self.envelope.kind == "Table";
        Ok(match key.as_str() {
            "kind" => ListField::Kind,
            "apiVersion" => ListField::ApiVersion,
            "metadata" => ListField::Metadata,
            "items" => ListField::Items,
            "rows" if is_table => ListField::Items,
            "columnDefinitions" if is_table => ListField::Columns,
            _ => ListField::Other,
        })
    }

    /// Records a top-level field of the list.
    fn record_field(&mut self, field: ListField, value: Range<usize>) -> Result<(), ListError> {
        match field {
            ListField::Kind => {
                self.envelope.kind = self.read::<Option<_>>("kind", value)?.unwrap_or_default();
            }
            ListField::ApiVersion => {
                self.envelope.api_version = self.read::<Option<_>>("apiVersion", value)?.unwrap_or_default();
            }
            ListField::Metadata => {
                let meta = self.read::<Option<ListMeta>>("metadata", value)?.unwrap_or_default();
                self.record_metadata(meta)?;
            }
            ListField::Items => self.read::<()>("items", value)?,
            ListField::Columns => {
                self.read::<IgnoredAny>("columnDefinitions", value)?;
            }
            ListField::Other => {
                self.read::<IgnoredAny>("an unknown key", value)?;
                self.envelope.has_unknown_fields = true;
            }
        }
        Ok(())
    }

    fn record_metadata(&mut self, meta: ListMeta) -> Result<(), ListError> {
        let version = meta.resource_version.unwrap_or_default();
        self.envelope.resource_version = version.parse().map_err(|_| ListError::NoResourceVersion)?;
        self.envelope.continue_token = meta.continue_token.filter(|token| !token.is_empty());
        self.envelope.remaining_item_count = meta.remaining_item_count;
        self.envelope.shard_selector = meta.shard_info.and_then(|info| info.selector);
        self.envelope.has_unknown_fields |= !meta.unknown_fields.is_empty();
        Ok(())
    }

    fn read<'a, T: Deserialize<'a>>(
        &'a self,
        field: &'static str,
        value: Range<usize>,
    ) -> Result<T, ListError> {
        serde_json::from_slice(&self.buffer[value]).map_err(|source| ListError::Envelope { field, source })
    }

    fn unexpected(&self) -> ListError {
        ListError::Unexpected { at: self.dropped + self.at as u64 }
    }
}
