//! Converts a row of upstream's Table to its stored form, and that to the row of a response.
//!
//! The stored form is a JSON object, so shards and their protocol treat it like any other. Upstream's JSON has
//! no line breaks, so line breaks can mark the parts that a response needs, and nothing is parsed to send it:
//!
//! ```text
//! {"spec":{"nodeName":"n1"},"status":{"phase":"Running"},    the selectable fields, which are not sent
//! "cells":["web-0","1/1","Running",
//! [1700000600,3]                                             "3 (5m ago)"
//! ,
//! [1700000000]                                               "15m"
//! ,"10.0.0.7"],"conditions":[…],
//! "metadata":{…}}
//! ```

#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::Error;
use serde_json::value::RawValue;

use super::columns::known_columns;
use super::restarts::Restarts;
use super::time::{parse_timestamp, write_age};
use crate::mirror::MirrorSpec;
use crate::object::Object;
use crate::object::list_reader::ListError;
use crate::request_target::RequestTarget;
use crate::scan::ScannedObject;

/// The start of the stored form's last line.
const METADATA_KEY: &str = r#""metadata":"#;
/// The start of a row's object in a response, up to its metadata.
const OBJECT_HEAD: &[u8] = br#""object":{"kind":"PartialObjectMetadata","apiVersion":"meta.k8s.io/v1","#;

/// The object of a watch event.
#[derive(Deserialize)]
struct OneRowTable<'a> {
    #[serde(borrow)]
    rows: [Row<'a>; 1],
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Row<'a> {
    #[serde(borrow)]
    cells: Vec<&'a RawValue>,
    #[serde(borrow)]
    conditions: Option<&'a RawValue>,
    #[serde(borrow)]
    object: &'a RawValue,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    creation_timestamp: Option<String>,
}

/// Makes a list or watch of a Table mirror include whole objects, if the resource has selectable fields. Pods
/// have some, and their Restarts need the object too.
pub fn with_row_options(spec: &MirrorSpec, target: RequestTarget) -> RequestTarget {
    match spec.id.representation.has_columns() && !spec.schema.table().fields().is_empty() {
        true => target.with_param("includeObject", "Object"),
        false => target,
    }
}

/// The bytes that a mirror stores for an item of upstream's list. Only the row of a Table is converted.
pub fn stored_item<'a>(spec: &MirrorSpec, item: &'a [u8]) -> Result<Cow<'a, [u8]>, ListError> {
    if !spec.id.representation.has_columns() {
        return Ok(item.into());
    }
    let stored = parse_compact(item).and_then(|row: Row<'_>| row.stored(spec));
    stored.map(Cow::from).map_err(|source| ListError::Envelope { field: "a row", source })
}

/// Like [`stored_item`], for the object of a watch event. That of a Table mirror is a Table with one row.
pub fn stored_event<'a>(spec: &MirrorSpec, object: &'a [u8]) -> Result<Cow<'a, [u8]>, Error> {
    if !spec.id.representation.has_columns() {
        return Ok(object.into());
    }
    let OneRowTable { rows: [row] } = parse_compact(object)?;
    row.stored(spec).map(Cow::from)
}

/// Writes the start of a stored row to `head`, with its clock cells as of `now`, the time since 1970. Returns
/// the rest of the row but for its closing brace, without copying it.
pub fn write_row(row: &Object, now: Duration, head: &mut Vec<u8>) -> Bytes {
    let stored = row.bytes();
    let line_end = |start: usize| memchr::memchr(b'\n', &stored[start..]).map(|length| start + length);
    let mut start = line_end(0).map_or(stored.len(), |end| end + 1);
    head.push(b'{');
    while !stored[start..].starts_with(METADATA_KEY.as_bytes())
        && let Some(end) = line_end(start)
    {
        let line = &stored[start..end];
        if write_clock_cell(line, now, head).is_none() {
            head.extend_from_slice(line);
        }
        start = end + 1;
    }
    head.extend_from_slice(OBJECT_HEAD);
    stored.slice(start..)
}

/// Writes nothing and returns `None` unless the line is a clock cell.
fn write_clock_cell(line: &[u8], now: Duration, to: &mut Vec<u8>) -> Option<()> {
    let numbers = std::str::from_utf8(line.strip_prefix(b"[")?.strip_suffix(b"]")?).ok()?;
    let (timestamp, restarts) = numbers.split_once(',').unwrap_or((numbers, ""));
    let timestamp = timestamp.parse().ok()?;
    to.push(b'"');
    if restarts.is_empty() {
        write_age(timestamp, now, to);
    } else {
        to.extend_from_slice(restarts.as_bytes());
        to.extend_from_slice(b" (");
        write_age(timestamp, now, to);
        to.extend_from_slice(b" ago)");
    }
    to.push(b'"');
    Some(())
}

fn parse_compact<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Error> {
    if memchr::memchr(b'\n', json).is_some() {
        return Err(Error::custom("the row contains a line break"));
    }
    serde_json::from_slice(json)
}

impl Row<'_> {
    fn stored(&self, spec: &MirrorSpec) -> Result<Vec<u8>, Error> {
        let object = self.object.get();
        let scanned = spec.schema.scan(object.as_bytes()).map_err(Error::custom)?;
        let metadata = object.get(scanned.metadata.range()).unwrap_or_default();
        // Rows of other columns are never sent, so it does not matter that their cells freeze.
        let columns = known_columns(&spec.id.resource).filter(|columns| columns.len() == self.cells.len());
        let mut cells = Vec::with_capacity(self.cells.len());
        for (index, cell) in self.cells.iter().enumerate() {
            let clock_cell = match columns.map(|columns| columns[index]) {
                Some("Age") => age_cell(metadata)?,
                Some("Restarts") => restarts_cell(object, cell.get(), &scanned)?,
                _ => None,
            };
            cells.push(clock_cell.map_or(Cow::Borrowed(cell.get()), Cow::Owned));
        }
        let fields = selectable_fields(spec, object, &scanned)?;
        let cells = cells.join(",");
        let conditions = self.conditions.map_or_default(|all| format!(r#""conditions":{all},"#));
        Ok(format!("{{{fields}\n\"cells\":[{cells}],{conditions}\n{METADATA_KEY}{metadata}}}").into_bytes())
    }
}

/// The stored form of the Age cell. `None` if the object has no creation time, so that the cell is constant.
fn age_cell(metadata: &str) -> Result<Option<String>, Error> {
    let Metadata { creation_timestamp: Some(text) } = serde_json::from_str(metadata)? else {
        return Ok(None);
    };
    let created = parse_timestamp(&text).ok_or_else(|| Error::custom("invalid creationTimestamp"))?;
    Ok(Some(format!("\n[{created}]\n")))
}

/// The stored form of the Restarts cell. `None` if it shows no time. Fails if upstream counts other restarts
/// than weir does, because it may then show the time of another one as well.
fn restarts_cell(pod: &str, cell: &str, scanned: &ScannedObject<'_>) -> Result<Option<String>, Error> {
    if cell.trim_matches('"').parse::<i64>().is_ok() {
        return Ok(None);
    }
    match Restarts::of_pod(pod)? {
        Restarts { count, last: Some(last) }
            if cell.starts_with(&format!("\"{count} (")) && cell.ends_with(" ago)\"") =>
        {
            Ok(Some(format!("\n[{last},{count}]\n")))
        }
        Restarts { count, .. } => Err(Error::custom(format!(
            "upstream shows the restarts of pod {:?} as {cell}, but weir counts {count}",
            scanned.name.value
        ))),
    }
}

/// The members of a JSON object that has only the selectable fields of `object`, each followed by a comma.
fn selectable_fields(spec: &MirrorSpec, object: &str, scanned: &ScannedObject<'_>) -> Result<String, Error> {
    let mut sections: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (field, text) in spec.schema.table().fields().iter().zip(&scanned.fields) {
        let Some(text) = text else { continue };
        let [section, key] = field.path.as_slice() else {
            return Err(Error::custom(format!("the field {} is not two levels deep", field.label)));
        };
        let range = text.span.range();
        let quote = if object[..range.start].ends_with('"') { "\"" } else { "" };
        sections.entry(section).or_default().push(format!("\"{key}\":{quote}{}{quote}", &object[range]));
    }
    Ok(sections
        .iter()
        .map(|(section, fields)| format!("\"{section}\":{{{}}},", fields.join(",")))
        .collect::<Vec<_>>()
        .concat())
}
