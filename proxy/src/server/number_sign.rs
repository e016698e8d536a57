//! Finds the HTTP/1.1 request whose target has an unescaped `#`.
//!
//! Go takes it as an ordinary character, but the `http` crate drops the rest of the URL, and with it perhaps a selector
//! and `dryRun`. hyper keeps no trace of that, so a scanner follows the bytes that hyper reads. It only has to agree with
//! hyper on valid requests, since hyper closes the connection after any other.
//!
//! HTTP/2 is not guarded: its `:path` is compressed, and a scanner would have to decode all headers a second time.

use std::sync::Arc;

use http::Response;
use http::request::Parts;
use parking_lot::Mutex;
use tokio::io::AsyncRead;
use tokio_util::io::InspectReader;
use weir_core::Status;

use crate::response::body::ProxyBody;
use crate::response::status;

const MESSAGE: &str = "the URL has an unescaped #, after which weir cannot read it; write %23 instead";
/// The scanner ignores the rest of a line that arrives in pieces. hyper accepts a target of 64 KiB.
const MAX_LINE: usize = 65 << 10;

/// The extension of a request that must be rejected. The connection must then close, since only the first is found.
#[derive(Clone, Copy)]
pub(super) struct NumberSign;

/// The scanner of a connection. Dropping it ends the scan, as hyper does with its service at an upgrade.
#[derive(Default)]
pub(super) struct Targets(Arc<Mutex<Scanner>>);

#[derive(Default)]
struct Scanner {
    next: Line,
    /// The bytes of a body before the next line.
    skip: u64,
    /// The start of a line whose end has not arrived.
    partial: Vec<u8>,
    /// The requests without a `#` that have not been handled yet, up to the first with one.
    clean: u64,
    is_found: bool,
}

#[derive(Clone, Copy, Default)]
enum Line {
    #[default]
    Request,
    Header {
        length: u64,
    },
    HeaderOfChunked,
    ChunkSize,
    Trailer,
}

impl Targets {
    pub(super) fn scan<S: AsyncRead>(&self, stream: S) -> InspectReader<S, impl FnMut(&[u8]) + use<S>> {
        let scanner = Arc::downgrade(&self.0);
        InspectReader::new(stream, move |read: &[u8]| {
            if let Some(scanner) = scanner.upgrade() {
                scanner.lock().scan(read);
            }
        })
    }

    /// Whether the next request has a `#` in its target. Call it once for each request.
    pub(super) fn next_has_number_sign(&self) -> bool {
        let mut scanner = self.0.lock();
        let has = scanner.is_found && scanner.clean == 0;
        scanner.clean = scanner.clean.saturating_sub(1);
        has
    }
}

impl Scanner {
    fn scan(&mut self, mut bytes: &[u8]) {
        while !self.is_found {
            let skipped = self.skip.min(bytes.len() as u64);
            self.skip -= skipped;
            bytes = &bytes[skipped as usize..];
            let Some(end) = memchr::memchr(b'\n', bytes) else {
                return self
                    .partial
                    .extend_from_slice(&bytes[..bytes.len().min(MAX_LINE - self.partial.len())]);
            };
            if self.partial.is_empty() {
                self.on_line(&bytes[..end]);
            } else {
                let start = std::mem::take(&mut self.partial);
                self.on_line(&[&start[..], &bytes[..end]].concat());
            }
            bytes = &bytes[end + 1..];
        }
    }

    fn on_line(&mut self, line: &[u8]) {
        (self.next, self.skip) = match (self.next, line.trim_ascii_end()) {
            (Line::Request | Line::Trailer, []) => (Line::Request, 0),
            (Line::Header { length }, []) => (Line::Request, length),
            (Line::HeaderOfChunked, []) => (Line::ChunkSize, 0),
            (Line::Request, line) => {
                // A method may have a `#` too.
                self.is_found = memchr::memrchr(b'#', line).is_some_and(|at| line[..at].contains(&b' '));
                self.clean += u64::from(!self.is_found);
                (Line::Header { length: 0 }, 0)
            }
            (Line::Header { .. }, line) if value(line, b"transfer-encoding:").is_some() => {
                (Line::HeaderOfChunked, 0)
            }
            (Line::Header { length }, line) => (
                Line::Header {
                    length: value(line, b"content-length:").map_or(length, |text| number(text, 10)),
                },
                0,
            ),
            (Line::ChunkSize, line) => match number(line, 16) {
                0 => (Line::Trailer, 0),
                // CRLF follows the chunk.
                size => (Line::ChunkSize, size.saturating_add(2)),
            },
            (Line::HeaderOfChunked | Line::Trailer, _) => (self.next, 0),
        };
    }
}

fn value<'a>(header: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    let (start, value) = header.split_at_checked(name.len())?;
    start.eq_ignore_ascii_case(name).then(|| value.trim_ascii_start())
}

/// The number with which `text` begins.
fn number(text: &[u8], radix: u32) -> u64 {
    let digits = text.iter().map_while(|byte| char::from(*byte).to_digit(radix));
    digits.fold(0, |number: u64, digit| number.saturating_mul(radix.into()).saturating_add(digit.into()))
}

/// The response to a request that is marked with [`NumberSign`]. `None` for any other request.
pub(super) fn reject(parts: &Parts) -> Option<Response<ProxyBody>> {
    parts.extensions.get::<NumberSign>().map(|_| status::error_response(parts, &Status::bad_request(MESSAGE)))
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use http::Request;
    use http_body_util::BodyExt;
    use hyper::body::Incoming;
    use hyper::server::conn::http1;
    use hyper::service::service_fn;
    use hyper_util::rt::TokioIo;
    use tokio::io::AsyncWriteExt;

    use super::*;

    /// Requests whose other parts look like a target with a `#`.
    const CLEAN: [&str; 8] = [
        "GET /a?b=%23 HTTP/1.1\r\nX: GET /a#b HTTP/1.1\r\nContent-Length-Of: 9\r\n\r\n",
        "\r\n\nGE#T /a HTTP/1.1\nX: #\n\n",
        "PUT /a HTTP/1.1\r\ncontent-LENGTH:\t025 \r\nX: y\r\n\r\n\r\n\r\nGET /a#b HTTP/1.1\r\n\r\n",
        "PUT /a HTTP/1.1\r\nContent-Length: 3\r\nContent-Length: 3\r\n\r\na #",
        "PUT /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n1A;a=\" #\"\r\n0\r\n\r\nGET /a#b HTTP/1.1\r\n\r\n\r\n0\r\n\r\n",
        "PUT /a HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\n #\r\n0\r\nX: #\r\nContent-Length: 9\r\n\r\n",
        "GET /a HTTP/1.1\r\nConnection: upgrade\r\nUpgrade: refused\r\n\r\n",
        "GET /a HTTP/1.0\r\nConnection: keep-alive\r\n\r\n",
    ];

    /// The verdict for each request that hyper finds in `bytes`, which it reads in pieces.
    async fn verdicts(bytes: &str, piece: usize) -> Vec<bool> {
        let (mut client, server) = tokio::io::duplex(piece);
        let targets = Targets::default();
        let verdicts = Mutex::new(Vec::new());
        let service = service_fn(|request: Request<Incoming>| {
            verdicts.lock().push(targets.next_has_number_sign());
            async {
                request.into_body().collect().await.unwrap();
                Ok::<_, Infallible>(Response::new(String::new()))
            }
        });
        let stream = TokioIo::new(tokio::io::join(targets.scan(server), tokio::io::sink()));
        let connection = http1::Builder::new().half_close(true).serve_connection(stream, service);
        let send = async move { client.write_all(bytes.as_bytes()).await.unwrap() };
        tokio::join!(connection, send).0.unwrap();
        verdicts.into_inner()
    }

    #[tokio::test]
    async fn only_a_target_counts_wherever_the_reads_end() {
        for (first, second) in CLEAN.iter().flat_map(|first| CLEAN.map(|second| (first, second))) {
            let bytes = format!("{first}{second}DELETE /a?b=#7&dryRun=All HTTP/1.1\r\n\r\n");
            for piece in [1, 2, 7, 50, 4_096] {
                assert_eq!(
                    verdicts(&bytes, piece).await,
                    [false, false, true],
                    "{bytes:?} in pieces of {piece}"
                );
            }
        }
    }

    #[tokio::test]
    async fn the_sign_is_found_anywhere_in_a_target() {
        for target in ["/#", "/a#b?c", "https://host/a#b", &format!("/a?{}#", "b".repeat(65_000))] {
            assert_eq!(verdicts(&format!("GET {target} HTTP/1.1\r\n\r\n"), 1_000).await, [true]);
        }
    }

    #[test]
    fn an_endless_line_takes_bounded_memory() {
        let mut scanner = Scanner::default();
        (0..100).for_each(|_| scanner.scan(&[b'0'; 4_096]));
        assert_eq!(scanner.partial.len(), MAX_LINE);
    }
}
