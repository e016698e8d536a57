//! Reads a YAML document as kubectl does, by the rules of go-yaml v2.
//!
//! serde-saphyr has other rules for scalars and merges, which would change a manifest. So only its parser is used.

use std::collections::HashMap;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Number, Value};
use serde_saphyr::granit_parser::{ErrorKind, Event, Parser, ScalarStyle, ScanError, Span, Tag};

/// The limits of a document with its aliases expanded. Beyond them it is refused.
const MAX_DEPTH: usize = 200;
const MAX_BYTES: usize = 256 << 20;
/// Each call of [`respell`] costs another pass over the document.
const MAX_RESPELLINGS: usize = 1_000;

/// The value of the first document, or null. An error quotes no value, which could be a Secret's.
pub(super) fn from_str(text: &str) -> Result<Value, ScanError> {
    let mut text = text.to_owned();
    for _ in 0..MAX_RESPELLINGS {
        match read(&text) {
            Err(error) => text = respell(&text, &error).ok_or(error)?,
            value => return value,
        }
    }
    read(&text)
}

/// Rewrites the place of an error if go-yaml accepts it, although YAML 1.2 does not.
fn respell(text: &str, error: &ScanError) -> Option<String> {
    let (before, rest) = text.split_at_checked(error.marker().byte_offset()?)?;
    match error.kind() {
        ErrorKind::CommentNotSeparated => Some(format!("{before} {rest}")),
        ErrorKind::PlainScalarStartsWithDashFlowIndicator => {
            Some(format!("{before}'-'{}", rest.strip_prefix('-')?))
        }
        // An alias as a key, whose colon was taken for a part of its name.
        ErrorKind::UnknownAnchor => {
            let alias = rest.split(char::is_whitespace).next()?.strip_suffix(':')?;
            Some(format!("{before}{alias} {}", &rest[alias.len()..]))
        }
        // The marker is at the opening quote.
        ErrorKind::UnknownQuotedScalarEscape => {
            let mut is_escaped = false;
            let quote = rest.bytes().position(|byte| {
                let is_found = is_escaped && byte == b'\'';
                is_escaped = !is_escaped && byte == b'\\';
                is_found
            })?;
            Some(format!("{before}{}{}", &rest[..quote - 1], &rest[quote..]))
        }
        _ => None,
    }
}

fn read(text: &str) -> Result<Value, ScanError> {
    let events = events(text)?;
    let anchors =
        events.iter().enumerate().filter_map(|(index, (event, _))| Some((event.anchor_id()?, index)));
    let mut reader = Reader { events: &events, anchors: anchors.collect(), next: 0, bytes: 0 };
    Ok(reader.value(0)?.unwrap_or_default())
}

fn events(text: &str) -> Result<Vec<(Event<'_>, Span)>, ScanError> {
    let is_content = |event: &Event<'_>| {
        event.is_node() || matches!(event, Event::SequenceEnd { .. } | Event::MappingEnd { .. })
    };
    Parser::new_from_str(text)
        .take_while(|result| !matches!(result, Ok((Event::DocumentEnd { .. }, _))))
        .filter(|result| !matches!(result, Ok((event, _)) if !is_content(event)))
        .collect()
}

struct Reader<'a> {
    events: &'a [(Event<'a>, Span)],
    /// The index of each anchor's event.
    anchors: HashMap<usize, usize>,
    next: usize,
    bytes: usize,
}

impl Reader<'_> {
    /// The next value, or `None` at the end of a collection.
    fn value(&mut self, depth: usize) -> Result<Option<Value>, ScanError> {
        let Some((event, span)) = self.events.get(self.next) else { return Ok(None) };
        let error = |message: &str| ScanError::new(span.start, message);
        self.next += 1;
        self.bytes += 2 * size_of::<Value>() + event.scalar().map_or(0, |(text, _)| text.len());
        if depth > MAX_DEPTH || self.bytes > MAX_BYTES {
            return Err(error("too deep or too large"));
        }
        match event {
            Event::Scalar { value: text, style, tag, .. } => {
                scalar(text, *style, tag.as_deref()).map(Some).map_err(error)
            }
            Event::SequenceStart { .. } => {
                std::iter::from_fn(|| self.value(depth + 1).transpose()).collect::<Result<_, _>>().map(Some)
            }
            Event::MappingStart { .. } => self.mapping(depth + 1).map(Some),
            Event::Alias { anchor_id, .. } => {
                let anchor = *self.anchors.get(anchor_id).ok_or_else(|| error("unknown anchor"))?;
                let next = std::mem::replace(&mut self.next, anchor);
                let value = self.value(depth + 1);
                self.next = next;
                value
            }
            _ => Ok(None),
        }
    }

    /// The last of equal keys wins, even if it comes from a merge.
    fn mapping(&mut self, depth: usize) -> Result<Value, ScanError> {
        let mut fields = Map::new();
        while let Some((event, span)) = self.events.get(self.next)
            && let Some(key) = self.value(depth)?
        {
            let error = |message: &str| Err(ScanError::new(span.start, message));
            let value = self.value(depth)?.unwrap_or_default();
            if matches!(event.scalar(), Some(("<<", ScalarStyle::Plain { .. }))) {
                let sources = if let Value::Array(sources) = value { sources } else { vec![value] };
                for source in sources.into_iter().rev() {
                    let Value::Object(source) = source else { return error("only mappings can be merged") };
                    fields.extend(source);
                }
                continue;
            }
            let key = match key {
                Value::String(key) => key,
                Value::Bool(_) | Value::Number(_) => key.to_string(),
                _ => return error("a key must be a string, a number or a boolean"),
            };
            fields.insert(key, value);
        }
        Ok(fields.into())
    }
}

fn scalar(text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, &'static str> {
    match tag.and_then(|tag| tag.suffix_in_namespace("tag:yaml.org,2002:")).as_deref() {
        Some("binary") => {
            let bytes = STANDARD.decode(text.replace('\n', "")).map_err(|_| "invalid base64")?;
            Ok(String::from_utf8_lossy(&bytes).into())
        }
        Some(name @ ("bool" | "int" | "float" | "null")) => match (name, plain(text)?) {
            ("bool", value @ Value::Bool(_))
            | ("int" | "float", value @ Value::Number(_))
            | ("null", value @ Value::Null) => Ok(value),
            _ => Err("the value does not fit its tag"),
        },
        _ if tag.is_none() && matches!(style, ScalarStyle::Plain { .. }) => plain(text),
        _ => Ok(text.into()),
    }
}

fn plain(text: &str) -> Result<Value, &'static str> {
    match text {
        "" | "~" | "null" | "Null" | "NULL" => Ok(Value::Null),
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => Ok(true.into()),
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Ok(false.into())
        }
        ".nan" | ".NaN" | ".NAN" | ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" | "-.inf"
        | "-.Inf" | "-.INF" => Err("JSON has no such number; quote the value"),
        _ => Ok(number(text).map_or_else(|| text.into(), Value::Number)),
    }
}

/// A number in Go's syntax. One that overflows, such as the commit hash `12e4567`, is a string.
fn number(text: &str) -> Option<Number> {
    if !matches!(text.as_bytes(), [b'0'..=b'9' | b'+' | b'-', ..] | [b'.', b'0'..=b'9', ..]) {
        return None;
    }
    let text = text.replace('_', "").to_ascii_lowercase();
    let (sign, unsigned) = text.split_at(usize::from(text.starts_with(['+', '-'])));
    let mut prefixes = [("0x", 16), ("0o", 8), ("0b", 2), ("0", 8), ("", 10)].into_iter();
    let (digits, radix) = prefixes.find_map(|(prefix, radix)| {
        Some((unsigned.strip_prefix(prefix).filter(|digits| !digits.is_empty())?, radix))
    })?;
    // The zero keeps a sign after the prefix, as in `0-5`, from being accepted.
    let integer = i128::from_str_radix(&format!("{sign}0{digits}"), radix).ok();
    integer.and_then(Number::from_i128).or_else(|| {
        let float: f64 = text.parse().ok()?;
        // Go writes a whole float as an integer.
        float.to_string().parse::<i64>().ok().map(Number::from).or(Number::from_f64(float))
    })
}
