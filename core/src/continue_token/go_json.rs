//! Decodes a continue token's JSON as Go's `encoding/json` does.
//!
//! Keys are case-insensitive, unknown keys are ignored, `null` leaves a field unchanged, and the last
//! duplicate key wins. Clients see the error messages, so they match Go's. The whole text is validated first,
//! so a syntax error takes precedence over an earlier type error.

mod syntax;

use crate::scan::{Cursor, ScanError};

/// An error that Go's `encoding/json` would return.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GoJsonError {
    /// The input ends prematurely.
    #[error("unexpected end of JSON input")]
    End,
    /// An unexpected byte.
    #[error("invalid character {} {context}", syntax::quote_byte(*byte))]
    Byte {
        /// The byte, or a space if the input ends inside a literal, number or escape.
        byte: u8,
        /// Go's description of the position, such as `after array element`.
        context: &'static str,
    },
    /// The top-level value is not an object.
    #[error("json: cannot unmarshal {found} into Go value of type storage.continueToken")]
    NoObject {
        /// The JSON type found.
        found: &'static str,
    },
    /// A field has the wrong type.
    #[error("json: cannot unmarshal {found} into Go struct field continueToken.{field} of type {wanted}")]
    FieldType {
        /// The JSON type found, followed by the value if it is a number that does not fit.
        found: String,
        /// The field's name.
        field: &'static str,
        /// The expected Go type.
        wanted: &'static str,
    },
}

/// The fields of a token. A missing field is empty or 0.
#[derive(Default)]
pub(super) struct Fields {
    pub(super) format: String,
    pub(super) rv: i64,
    pub(super) start: String,
}

impl Fields {
    pub(super) fn read(json: &[u8]) -> Result<Self, GoJsonError> {
        syntax::check(json)?;
        // After validation, invalid UTF-8 can only be inside strings, where Go replaces it too.
        let text = String::from_utf8_lossy(json);
        let mut cursor = Cursor::new(text.as_bytes()).map_err(|_| GoJsonError::End)?;
        let mut fields = Self::default();
        let mut first_error = None;
        match kind(cursor.peek().map_err(|_| GoJsonError::End)?) {
            "object" => fields.read_object(&mut cursor, &mut first_error).map_err(|_| GoJsonError::End)?,
            "null" => {}
            found => return Err(GoJsonError::NoObject { found }),
        }
        first_error.map_or(Ok(fields), Err)
    }

    /// Like Go, continues past a field of the wrong type and records the first such error in `first_error`.
    fn read_object(
        &mut self,
        cursor: &mut Cursor<'_>,
        first_error: &mut Option<GoJsonError>,
    ) -> Result<(), ScanError> {
        let mut has_more = cursor.open_object()?;
        while has_more {
            let key = cursor.key()?;
            let key = fold_case(&cursor.text(key).value);
            let found = kind(cursor.peek()?);
            let result = match key.as_str() {
                "v" => read_text(cursor, found, "v")?.map(|text| assign(&mut self.format, text)),
                "start" => read_text(cursor, found, "start")?.map(|text| assign(&mut self.start, text)),
                "rv" => read_number(cursor, found)?.map(|number| assign(&mut self.rv, number)),
                _ => {
                    cursor.skip_value()?;
                    Ok(())
                }
            };
            *first_error = first_error.take().or(result.err());
            has_more = cursor.more(b'}')?;
        }
        Ok(())
    }
}

/// Reads a string field. Yields `None` for `null`, which leaves the field unchanged.
fn read_text(
    cursor: &mut Cursor<'_>,
    found: &'static str,
    field: &'static str,
) -> Result<Result<Option<String>, GoJsonError>, ScanError> {
    if found == "string" {
        let quoted = cursor.string()?;
        return Ok(Ok(Some(cursor.text(quoted).value.into_owned())));
    }
    cursor.skip_value()?;
    if found == "null" {
        return Ok(Ok(None));
    }
    Ok(Err(GoJsonError::FieldType { found: found.to_owned(), field, wanted: "string" }))
}

fn read_number(
    cursor: &mut Cursor<'_>,
    found: &'static str,
) -> Result<Result<Option<i64>, GoJsonError>, ScanError> {
    let start = cursor.at();
    cursor.skip_value()?;
    let raw = cursor.raw_since(start).value;
    let found = match (found, raw.parse()) {
        ("null", _) => return Ok(Ok(None)),
        ("number", Ok(number)) => return Ok(Ok(Some(number))),
        ("number", Err(_)) => format!("number {raw}"),
        _ => found.to_owned(),
    };
    Ok(Err(GoJsonError::FieldType { found, field: "rv", wanted: "int64" }))
}

fn assign<T>(field: &mut T, value: Option<T>) {
    if let Some(value) = value {
        *field = value;
    }
}

/// Go's name for the JSON type that starts with this byte.
fn kind(first: u8) -> &'static str {
    match first {
        b'{' => "object",
        b'[' => "array",
        b'"' => "string",
        b't' | b'f' => "bool",
        b'n' => "null",
        _ => "number",
    }
}

/// Case-folds a key. U+017F (long s) and U+212A (Kelvin sign) fold to ASCII letters.
fn fold_case(key: &str) -> String {
    let fold = |character: char| match character {
        '\u{17f}' => 's',
        '\u{212a}' => 'k',
        other => other.to_ascii_lowercase(),
    };
    key.chars().map(fold).collect()
}
