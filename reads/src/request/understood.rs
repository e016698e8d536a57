//! The query parameters and `Accept` headers that weir understands.
//!
//! A later release of Kubernetes may give any other a meaning, as it did with `shardSelector`. A mirror would ignore it.

use http::header::ACCEPT;
use http::request::Parts;

use super::ReadRequest;
use crate::pass::Pass;

const QUERY_PARAMETERS: [&str; 14] = [
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "includeObject",
    "labelSelector",
    "limit",
    "pretty",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "shardSelector",
    "timeout",
    "timeoutSeconds",
    "watch",
];
/// The subtypes of `application`. Upstream serves no other type.
const SUBTYPES: [&str; 4] = ["*", "json", "vnd.kubernetes.protobuf", "yaml"];
const MEDIA_PARAMETERS: [&str; 8] = ["as", "charset", "g", "pretty", "q", "stream", "sv", "v"];
/// A hint that a server may ignore, so client-go removes the field itself.
const IGNORED_MEDIA_PARAMETER: &str = "drop=metadata.managedFields";

impl ReadRequest {
    /// Fails if upstream may know more about a read than weir does. A read with a shard selector never fails,
    /// because upstream may not know that.
    pub fn require_understood(&self, parts: &Parts) -> Result<(), Pass> {
        if self.has_shard_selector() {
            return Ok(());
        }
        if !self.query.pairs().all(|(name, _)| QUERY_PARAMETERS.contains(&name)) {
            return Err(Pass::UnknownParameter);
        }
        let accept = parts.headers.get(ACCEPT).and_then(|accept| accept.to_str().ok()).unwrap_or_default();
        if !accept.split(',').all(is_understood_clause) {
            return Err(Pass::Encoding);
        }
        Ok(())
    }
}

fn is_understood_clause(clause: &str) -> bool {
    let mut fields = clause.split(';').map(str::trim);
    let subtype = fields.next().and_then(|range| range.strip_prefix("application/"));
    subtype.is_none_or(|subtype| SUBTYPES.contains(&subtype)) && fields.all(is_understood_parameter)
}

/// Upstream skips a parameter without `=`.
fn is_understood_parameter(parameter: &str) -> bool {
    parameter == IGNORED_MEDIA_PARAMETER
        || parameter.split_once('=').is_none_or(|(name, _)| MEDIA_PARAMETERS.contains(&name.trim()))
}
