//! Names the format of an input that has no audit events.

pub(super) const GZIP: &[u8] = b"\x1f\x8b";

/// The format of an input that begins with `head`, and a remedy.
pub(super) fn describe(head: &[u8]) -> &'static str {
    let text = String::from_utf8_lossy(head);
    let text = text.trim_start_matches('\u{feff}').trim_start();
    let first_line = text.lines().next().unwrap_or_default();
    match head {
        [0xff, 0xfe, ..] | [0xfe, 0xff, ..] => "UTF-16; convert it to UTF-8",
        [b'P', b'K', 3, 4, ..] => "a zip archive; unpack it",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "zstd; decompress it",
        [0xfd, b'7', b'z', b'X', b'Z', ..] => "xz; decompress it",
        _ if head.starts_with(b"BZh") => "bzip2; decompress it",
        _ if head.starts_with(GZIP) => "gzip within gzip; decompress it once",
        _ if head.starts_with(b"PAR1") => "Parquet; export the events as JSON",
        _ if text.contains("protoPayload") => {
            "an export of Google Cloud Logging, but not the JSON of the service k8s.io; export that"
        }
        _ if first_line.contains(" AUDIT: id=") => "the legacy audit format; set --audit-log-format=json",
        _ if head.contains(&0) => "binary data; use the JSON of --audit-log-path",
        _ if text.starts_with(['{', '[']) => "other or damaged JSON; an event needs requestURI and verb",
        _ if text.starts_with("---") || text.lines().any(|line| line.starts_with("apiVersion:")) => {
            "YAML; use the JSON of --audit-log-path"
        }
        _ if first_line.contains([',', ';', '\t']) && !first_line.contains(": ") => {
            "CSV; export the events as JSON"
        }
        _ => "plain text; use the JSON of --audit-log-path",
    }
}
