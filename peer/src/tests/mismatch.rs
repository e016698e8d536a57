//! Tests the log of nodes without a common protocol version.

use weir_proto::ProtocolError;

use super::reload::Lines;
use super::*;
use crate::{VersionMismatchLog, is_version_mismatch};

#[tokio::test(start_paused = true)]
async fn a_mismatch_is_an_error_with_a_remedy_once_in_five_minutes() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(lines.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let status = Status::from(ProtocolError::Version { oldest: 2, newest: 3 });
    assert!(is_version_mismatch(&status));
    assert!(!is_version_mismatch(&ProtocolError::Missing("hello").into()));
    let log = VersionMismatchLog::default();
    let node = "node-0:7000".parse().unwrap();
    for _ in 0..300 {
        log.record(&node, &status);
        tokio::time::advance(Duration::from_secs(1)).await;
    }
    let text = lines.text();
    assert_eq!(text.lines().count(), 1, "{text}");
    for part in ["ERROR", "node=node-0:7000", "versions 2 to 3", "remedy=\"run the same release"] {
        assert!(text.contains(part), "{part}: {text}");
    }
    log.record(&node, &status);
    assert_eq!(lines.text().lines().count(), 2);
}
