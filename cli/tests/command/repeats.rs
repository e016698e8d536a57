//! Repeats a read whose review has taken over a second, as it can on a busy machine.

use std::io::Write;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_upstream::Connection;

const MAX_REPEATS: usize = 8;

/// Sends a GET that the connection's user may make. Each repeat is printed.
pub(crate) async fn get_authorized(connection: &Connection, path: &str) -> Response<Incoming> {
    for number in 1..=MAX_REPEATS {
        let response = connection.send(Request::get(path).body(Bytes::new()).unwrap()).await.unwrap();
        if response.headers()["weir-answered-by"] != "passed; no permit" {
            return response;
        }
        // Not with `println`, whose output is shown only if the test fails.
        let line = format!("repeated read {number}: {path} was passed; no permit\n");
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    panic!("weir could not authorize {path} in {MAX_REPEATS} attempts");
}
