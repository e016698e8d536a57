//! Repeats a read whose review has taken over a second, as it can on a busy machine.

use std::io::Write;

use bytes::Bytes;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_upstream::Connection;

const MAX_REPEATS: usize = 8;
pub(crate) const NO_PERMIT: &str = "passed; no permit";

/// weir has passed a read through that its user may make.
pub(crate) struct SlowReview(pub(crate) String);

/// Runs `attempt` until none of its reviews is slow. Each repeat is printed.
pub(crate) async fn repeated<T>(attempt: impl AsyncFn() -> Result<T, SlowReview>) -> T {
    for number in 1..=MAX_REPEATS {
        let path = match attempt().await {
            Ok(result) => return result,
            Err(SlowReview(path)) => path,
        };
        // Not with `println`, whose output is shown only if the test fails.
        let line = format!("repeated read {number}: {path} was {NO_PERMIT}\n");
        std::io::stderr().write_all(line.as_bytes()).unwrap();
    }
    panic!("weir could not authorize a read in {MAX_REPEATS} attempts");
}

/// Sends a GET that the connection's user may make.
pub(crate) async fn get_authorized(connection: &Connection, path: &str) -> Response<Incoming> {
    repeated(async || {
        let response = connection.send(Request::get(path).body(Bytes::new()).unwrap()).await.unwrap();
        let is_slow = response.headers()["weir-answered-by"] == NO_PERMIT;
        if is_slow { Err(SlowReview(path.to_owned())) } else { Ok(response) }
    })
    .await
}
