//! Keeps a list from getting a revision that etcd has compacted.
//!
//! A list at `resourceVersion=0` or `NotOlderThan` gets the mirror's frontier. Without a watch cache no bookmark moves that, so
//! etcd compacts it in time. A watch or a later page from that revision would then get 410 at any other process, however often
//! the client lists again. Clusters compact at different intervals, so weir asks.

use std::time::Duration;

use http::StatusCode;
use tokio::time::timeout;
use weir_core::mirror::Representation;
use weir_core::options::{Freshness, ListAt};
use weir_core::{RequestTarget, ResourceVersion, UNUSED_NAME};
use weir_reads::rules::RECENT_EVENT;

use super::MirrorRead;
use crate::freshness::scope::ReadScope;

/// The wait for upstream to say whether it has compacted a revision. The mirror then serves the list.
const COMPACTION_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Bookmarks and a feed's catch-ups move a frontier sooner, unless the apiserver runs with `--watch-cache=false`.
const MAX_BOOKMARK_GAP: Duration = Duration::from_secs(180);

impl MirrorRead<'_> {
    /// A stricter state for the list, if the mirror's frontier has been compacted.
    pub(super) async fn beyond_compaction(&self, scope: &ReadScope, at: &ListAt) -> Option<ListAt> {
        let wanted = match at {
            ListAt::Latest(Freshness::Any) => ResourceVersion::ZERO,
            ListAt::Latest(Freshness::NotOlderThan(wanted)) => *wanted,
            _ => return None,
        };
        let patience = if self.mirror.kind_facts().has_watch_cache { MAX_BOOKMARK_GAP } else { RECENT_EVENT };
        if self.mirror.has_advanced_within(patience) || self.proxy.upstream().is_suspect() {
            return None;
        }
        let epoch = self.mirror.epoch()?;
        let compared = epoch.last_match(&scope.interest.scope).map(|last| last.label);
        let label = compared.or(epoch.newest()).filter(|label| *label >= wanted)?;
        let not_older_than = |revision| ListAt::Latest(Freshness::NotOlderThan(revision));
        if !epoch.compaction.is_compacted(label, Box::pin(self.probe_one_key(scope, label))).await {
            return compared.map(not_older_than);
        }
        epoch.record_proved(label.next());
        Some(not_older_than(label.next()))
    }

    /// Lists one name that the client may list, which costs etcd one key.
    async fn probe_one_key(&self, scope: &ReadScope, at: ResourceVersion) -> Option<bool> {
        let spec = self.mirror.spec();
        let namespace = scope.namespace.as_deref().or(spec.is_namespaced.then_some(UNUSED_NAME));
        let name = scope.interest.scope.name.as_deref().unwrap_or(UNUSED_NAME);
        self.is_compacted(
            RequestTarget::collection(&spec.id.resource, namespace).with_name_selector(name),
            at,
        )
        .await
    }

    /// Whether upstream responds with 410 to the client's list at exactly this revision. `None` if it fails otherwise.
    pub(super) async fn is_compacted(&self, list: RequestTarget, at: ResourceVersion) -> Option<bool> {
        let path = list.with_exact_revision(at).to_string();
        let accept = Representation::Metadata(self.mirror.spec().id.representation.format()).accept_list();
        let probe = Box::pin(self.proxy.passthrough.get_as_client(self.context.parts, &path, &accept));
        let status = timeout(COMPACTION_PROBE_TIMEOUT, probe).await.ok()?.ok()?.status();
        (status.is_success() || status == StatusCode::GONE).then_some(status == StatusCode::GONE)
    }
}
