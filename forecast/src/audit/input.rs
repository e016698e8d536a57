//! Splits one log into JSON values.
//!
//! Lines are parsed one by one, so that a damaged line costs only itself. A value that spans lines, or a very
//! long line, is parsed as a stream.

use std::cell::Cell;
use std::io::{self, BufRead, BufReader, Read};

use serde_json::Deserializer;

use super::json::{Walk, without_prefix};
use super::tally::Tally;
use crate::unpack::unpack;

const BUFFER_BYTES: usize = 256 << 10;
/// A longer line is parsed as a stream.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// The limit of one event in a stream. A larger one counts as unreadable.
const MAX_EVENT_BYTES: usize = 64 << 20;

/// The reason why a file or folder cannot be used as an audit log.
#[derive(Debug, thiserror::Error)]
pub enum InputError {
    /// The file cannot be read.
    #[error("cannot read it")]
    Read(#[from] io::Error),
    /// The file has another format.
    #[error(
        "found no audit event; expected JSON events with requestURI and verb, plain or gzip, as kube-apiserver writes \
         them with --audit-log-format=json; for scrapes of /metrics, use --metrics BEFORE AFTER"
    )]
    NoEvents,
    /// The folder cannot be listed.
    #[error(transparent)]
    Folder(io::Error),
    /// An argument names an empty folder.
    #[error("the folder has no files")]
    EmptyFolder,
}

/// Adds a log to the tally. Returns the number of the line on which its first unreadable value begins.
pub(super) fn read(source: impl Read, tally: &mut Tally) -> Result<Option<u64>, InputError> {
    let events = tally.events + tally.repeated;
    let first_unreadable = read_lines(BufReader::with_capacity(BUFFER_BYTES, unpack(source)?), tally)?;
    if tally.events + tally.repeated == events && first_unreadable.is_some() {
        return Err(InputError::NoEvents);
    }
    Ok(first_unreadable)
}

fn read_lines(mut reader: impl BufRead, tally: &mut Tally) -> io::Result<Option<u64>> {
    let mut line = Vec::new();
    let mut number = 1_u64;
    let mut first_unreadable = None;
    let events = tally.events + tally.repeated;
    loop {
        let start = number;
        let unreadable = tally.unreadable;
        let newlines = match read_next(&mut reader, &mut line, tally) {
            // A gzip file that is cut off, as a log is while it is being compressed.
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                if number == 1 && tally.events + tally.repeated == events {
                    return Err(error);
                }
                tally.unreadable += 1;
                None
            }
            newlines => newlines?,
        };
        if tally.unreadable > unreadable {
            first_unreadable.get_or_insert(start);
        }
        let Some(newlines) = newlines else { return Ok(first_unreadable) };
        number += newlines;
    }
}

/// Reads the values that begin on the next line. Returns the number of newlines taken, or `None` at the end.
fn read_next(reader: &mut impl BufRead, line: &mut Vec<u8>, tally: &mut Tally) -> io::Result<Option<u64>> {
    if !next_line(reader, line)? {
        return Ok(None);
    }
    let has_newline = line.ends_with(b"\n");
    let mut newlines = u64::from(has_newline);
    let text = without_prefix(line);
    if opens_value(text) || (!has_newline && line.len() as u64 == MAX_LINE_BYTES) {
        newlines += read_stream(text, reader, tally)?;
    } else if !text.is_empty() && !read_line(text, tally) {
        tally.unreadable += 1;
    }
    Ok(Some(newlines))
}

/// Reads a line, or its first [`MAX_LINE_BYTES`]. Returns false at the end.
fn next_line(reader: &mut impl BufRead, line: &mut Vec<u8>) -> io::Result<bool> {
    line.clear();
    let buffered = reader.fill_buf()?;
    // `read_until` searches without vector instructions.
    let Some(end) = memchr::memchr(b'\n', buffered) else {
        return Ok(reader.take(MAX_LINE_BYTES).read_until(b'\n', line)? > 0);
    };
    line.extend_from_slice(&buffered[..=end]);
    reader.consume(end + 1);
    Ok(true)
}

/// Whether the line begins a value that continues on the next, and is not an event that was cut off.
fn opens_value(text: &[u8]) -> bool {
    let is_bracket = |byte: Option<&u8>| matches!(byte, Some(b'{' | b'['));
    is_bracket(text.first())
        && is_bracket(text.trim_ascii_end().last())
        && !String::from_utf8_lossy(text).contains("auditID")
}

/// Whether the whole line was readable. It may have several values, as CloudWatch's subscriptions write them.
fn read_line(text: &[u8], tally: &mut Tally) -> bool {
    // One check of the whole line is faster than one for each key.
    match str::from_utf8(text) {
        Ok(text) => read_values(Deserializer::from_str(text), tally),
        Err(_) => read_values(Deserializer::from_slice(text), tally),
    }
}

fn read_values<'a>(mut json: Deserializer<impl serde_json::de::Read<'a>>, tally: &mut Tally) -> bool {
    let item_bytes = Cell::new(0);
    let mut is_readable = true;
    while let Ok(is_found) = Walk::new(tally, &item_bytes).read(&mut json) {
        is_readable &= is_found;
        if json.end().is_ok() {
            return is_readable;
        }
    }
    false
}

/// Reads the values that begin in `text` to their end. Returns the number of newlines taken from `reader`.
fn read_stream(mut text: &[u8], reader: impl BufRead, tally: &mut Tally) -> io::Result<u64> {
    let item_bytes = Cell::new(0);
    let mut rest = Rest { reader, item_bytes: &item_bytes, newlines: 0, is_in_line: !text.ends_with(b"\n") };
    while !text.trim_ascii_start().is_empty() {
        let mut json = Deserializer::from_reader(Read::chain(&mut text, &mut rest));
        let result = Walk::new(tally, &item_bytes).read(&mut json);
        match result {
            Ok(is_found) => tally.unreadable += u64::from(!is_found),
            Err(error) if error.is_io() => return Err(error.into()),
            Err(_) => {
                tally.unreadable += 1;
                if rest.is_in_line {
                    rest.reader.skip_until(b'\n')?;
                    rest.newlines += 1;
                }
                break;
            }
        }
    }
    Ok(rest.newlines)
}

/// The input after the first line of a streamed value. It ends early at an event that is too large.
struct Rest<'a, R> {
    reader: R,
    item_bytes: &'a Cell<usize>,
    newlines: u64,
    is_in_line: bool,
}

impl<R: Read> Read for Rest<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.item_bytes.get() > MAX_EVENT_BYTES {
            return Ok(0);
        }
        let length = self.reader.read(buffer)?;
        self.item_bytes.set(self.item_bytes.get() + length);
        for &byte in &buffer[..length] {
            self.is_in_line = byte != b'\n';
            self.newlines += u64::from(byte == b'\n');
        }
        Ok(length)
    }
}
