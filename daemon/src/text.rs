//! Turns the bytes of a user's file into UTF-8.
//!
//! A byte order mark selects UTF-8 or UTF-16, which PowerShell's `>` writes, and is removed. Text without one is
//! UTF-8. Line ends are left to the parsers, which all accept CRLF.

use std::fs;
use std::io::{self, Read};
use std::path::Path;

use encoding_rs::UTF_8;
use encoding_rs_io::DecodeReaderBytesBuilder;

/// The bytes are not valid in their encoding.
#[derive(Debug, thiserror::Error)]
#[error("it is neither UTF-8 nor UTF-16")]
pub struct NotText;

/// Decodes a whole file. It fails on an invalid byte, because a replacement would make another name or token.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, is_malformed) = UTF_8.decode(bytes);
    if is_malformed { Err(NotText) } else { Ok(text.into_owned()) }
}

/// Reads a file and [decodes](decode) it.
pub fn read(path: &Path) -> io::Result<String> {
    decode(&fs::read(path)?).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

/// Decodes a PEM file, whose comments may be in any encoding. An invalid byte becomes U+FFFD, which the PEM parser
/// skips between blocks and rejects inside a block. A bundle of concatenated files has a mark before each of them.
pub fn decode_pem(bytes: &[u8]) -> Vec<u8> {
    UTF_8.decode(bytes).0.replace('\u{feff}', "").into_bytes()
}

/// Reads a PEM file and [decodes](decode_pem) it.
pub fn read_pem(path: &Path) -> io::Result<Vec<u8>> {
    Ok(decode_pem(&fs::read(path)?))
}

/// Decodes a stream, such as a log, in which damage should cost only its line. Invalid UTF-8 is left for the parser
/// to reject, and invalid UTF-16 becomes U+FFFD.
pub fn reader(source: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(source)
}

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
