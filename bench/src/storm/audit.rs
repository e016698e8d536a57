//! Counts a storm's upstream requests in the apiserver's audit log (JSON lines of `audit.k8s.io/v1` events).

use std::fs::File;
use std::io::{self, BufRead, BufReader, Seek as _, SeekFrom};
use std::path::Path;
use std::time::Duration;

use serde::Deserialize;
use weir_core::mirror::FEED_PAGE_SIZE;

use crate::collection::{ResourceKind, query_parameter};
use crate::report::Figure;

/// Grace period for audit events, which are written shortly after the response.
const FLUSH_DELAY: Duration = Duration::from_millis(200);

/// An audit log, read from a given offset.
pub(super) struct AuditLog(File);

#[derive(Debug, Default, PartialEq, Eq)]
struct RequestCounts {
    lists: u32,
    watches: u32,
    proofs: u32,
    reviews: u32,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Event {
    stage: String,
    verb: String,
    #[serde(rename = "requestURI")]
    request_uri: String,
    #[serde(default)]
    user_agent: String,
    #[serde(default)]
    object_ref: ObjectReference,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ObjectReference {
    resource: String,
}

impl AuditLog {
    /// Opens the log, skipping the requests completed so far.
    pub(super) async fn from_now(path: &Path) -> io::Result<Self> {
        let mut file = File::open(path)?;
        tokio::time::sleep(FLUSH_DELAY).await;
        file.seek(SeekFrom::End(0))?;
        Ok(Self(file))
    }

    /// Counts the requests for `kind`, and all reviews, since the log was opened.
    pub(super) async fn figures(self, kind: ResourceKind) -> io::Result<[Figure; 4]> {
        tokio::time::sleep(FLUSH_DELAY).await;
        let RequestCounts { lists, watches, proofs, reviews } =
            RequestCounts::read(BufReader::new(self.0), &kind.to_string())?;
        let counts = [
            ("upstream lists", lists),
            ("upstream watches", watches),
            ("upstream proofs", proofs),
            ("upstream reviews", reviews),
        ];
        Ok(counts.map(|(name, count)| Figure { what: name, value: count.into() }))
    }
}

impl RequestCounts {
    /// Counts the events in `log`, ignoring a partially written last line.
    fn read(mut log: impl BufRead, resource: &str) -> io::Result<Self> {
        let mut counts = Self::default();
        let mut line = Vec::new();
        while log.read_until(b'\n', &mut line)? > 0 && line.ends_with(b"\n") {
            counts.count(&serde_json::from_slice(&line)?, resource);
            line.clear();
        }
        Ok(counts)
    }

    /// A watch counts when it begins, a list with its first page.
    fn count(&mut self, event: &Event, resource: &str) {
        let object_resource = event.object_ref.resource.as_str();
        match (event.verb.as_str(), event.stage.as_str()) {
            ("create", "ResponseComplete") if object_resource.ends_with("reviews") => self.reviews += 1,
            _ if object_resource != resource || event.parameter("continue").is_some() => {}
            ("watch", "ResponseStarted") => self.watches += 1,
            ("list", "ResponseComplete") if event.is_proof() => self.proofs += 1,
            ("list", "ResponseComplete") => self.lists += 1,
            _ => {}
        }
    }
}

impl Event {
    /// Whether this is a list by weir with a page size other than the one that loads a mirror. A load that
    /// upstream could not finish is retried with larger pages, so only its first attempt counts as a list.
    fn is_proof(&self) -> bool {
        self.user_agent.starts_with("weir/") && self.parameter("limit") != Some(&FEED_PAGE_SIZE.to_string())
    }

    fn parameter(&self, name: &str) -> Option<&str> {
        query_parameter(self.request_uri.split_once('?')?.1, name)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn each_request_is_counted_once_in_its_category() {
        let feed = "weir/1.0 (feed)";
        let done = "ResponseComplete";
        let lines = [
            ("list", "RequestReceived", "pods", "limit=500", feed),
            ("list", done, "pods", "limit=500", feed),
            ("list", done, "pods", "limit=500&continue=a", feed),
            ("list", done, "pods", "fieldSelector=spec.nodeName%3Da", "kubelet"),
            ("list", done, "pods", "limit=1&fieldSelector=metadata.name%3Da", feed),
            ("list", done, "pods", "limit=5000", feed),
            ("list", done, "nodes", "", "kubelet"),
            ("watch", "ResponseStarted", "pods", "watch=true", feed),
            ("watch", done, "pods", "watch=true", feed),
            ("create", done, "selfsubjectaccessreviews", "", "weir/1.0 (review)"),
        ];
        let lines = lines.map(|(verb, stage, resource, query, agent)| {
            let uri = format!("/api/v1/{resource}?{query}");
            let object_resource = json!({"resource": resource});
            json!({"verb": verb, "stage": stage, "requestURI": uri, "userAgent": agent, "objectRef": object_resource})
                .to_string()
        });
        let counts = RequestCounts::read((lines.join("\n") + "\n{\"verb").as_bytes(), "pods").unwrap();
        assert_eq!(counts, RequestCounts { lists: 2, watches: 1, proofs: 2, reviews: 1 });
    }

    #[test]
    fn non_audit_log_is_an_error() {
        assert!(RequestCounts::read(&b"{\"msg\":\"serving\"}\n"[..], "pods").is_err());
    }
}
