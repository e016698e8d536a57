//! Text as Windows programs save it. The tests of other crates include this file by its path.

/// `text` in UTF-8 with a byte order mark, in UTF-16 as PowerShell writes it, and with CRLF.
pub(crate) fn windows_forms(text: &str) -> [Vec<u8>; 3] {
    let crlf = text.replace('\n', "\r\n");
    let utf16 = format!("\u{feff}{crlf}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    [format!("\u{feff}{text}").into_bytes(), utf16, crlf.into_bytes()]
}
