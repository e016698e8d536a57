//! Turns a saved log or scrape into UTF-8.

use std::io::{self, Cursor, Read};

use flate2::read::MultiGzDecoder;
use weir_daemon::text;

const GZIP_MAGIC: &[u8] = b"\x1f\x8b";

/// Decompresses `source` if it is gzip, and decodes its text.
pub(crate) fn unpack<'a>(mut source: impl Read + 'a) -> io::Result<impl Read + 'a> {
    let mut head = Vec::new();
    source.by_ref().take(GZIP_MAGIC.len() as u64).read_to_end(&mut head)?;
    let is_gzip = head == GZIP_MAGIC;
    let whole = Cursor::new(head).chain(source);
    let bytes: Box<dyn Read + 'a> =
        if is_gzip { Box::new(MultiGzDecoder::new(whole)) } else { Box::new(whole) };
    Ok(text::reader(bytes))
}
