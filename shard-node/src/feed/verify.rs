//! The cheap checks for a restored etcd, made on every new connection before its events are delivered: a
//! revision below the frontier, another cluster identity, or another newest object at exactly the frontier.
//! The full comparison follows in the background, in `consistency`.
//!
//! Only consistent reads count, compared with the frontier known when they were sent: a lagging cache proves
//! nothing.

use std::time::Duration;

use serde::Deserialize;
use tracing::warn;
use weir_core::message::{Change, ChangeKind};
use weir_core::mirror::MirrorSpec;
use weir_core::statement::Event;
use weir_core::{Object, ObjectKey, RequestTarget, ResourceVersion, UNUSED_NAME};
use weir_upstream::{Connection, Purpose};

use super::request::{self, RequestError};

/// How long to wait before reading a revision again that was too low. kine (k3s with several servers) can
/// report a revision that lags behind one that a watch has delivered.
pub(super) const REVISION_RECHECK_DELAY: Duration = Duration::from_secs(2);

/// The evidence that a feed keeps about the history it has read.
#[derive(Clone, Debug, Default)]
pub(crate) struct HistoryEvidence {
    cluster: Option<String>,
    newest: Option<NewestChange>,
}

/// The newest change that was read.
#[derive(Clone, Debug)]
pub(super) struct NewestChange {
    rv: ResourceVersion,
    kind: ChangeKind,
    key: ObjectKey,
    uid: String,
}

/// The revisions known to exist when a new connection is verified.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct KnownRevisions {
    /// The feed's position; `None` before it has started.
    pub(crate) read: Option<ResourceVersion>,
    /// The highest position of a subscriber, which may come from another feed.
    pub(crate) by_subscribers: Option<ResourceVersion>,
}

/// The result of verifying a new connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryVerdict {
    /// Nothing indicates a different history.
    SameHistory,
    /// Upstream was restored from a backup or replaced.
    Restored,
}

#[derive(Deserialize)]
struct ListResponse {
    metadata: Metadata,
    #[serde(default)]
    items: Option<Vec<ListItem>>,
}

#[derive(Deserialize)]
struct ListItem {
    metadata: Metadata,
}

#[derive(Deserialize, Default)]
#[serde(rename_all = "camelCase", default)]
struct Metadata {
    resource_version: String,
    uid: String,
}

impl HistoryEvidence {
    /// Records a change.
    pub(crate) fn on_change(&mut self, change: &Change) {
        self.record(change.rv(), change.kind, &change.object);
    }

    /// Records a listed object.
    pub(crate) fn on_listed(&mut self, object: &Object) {
        self.record(object.rv(), ChangeKind::Put, object);
    }

    /// Merges the evidence from a list once it is complete. The newest change is compared at exactly the
    /// feed's position, so a change beyond that would look like a different history.
    pub(crate) fn merge(&mut self, listed: Self) {
        let Self { cluster, newest } = listed;
        self.cluster = self.cluster.take().or(cluster);
        self.newest = newest.or(self.newest.take());
    }

    /// Discards the evidence of a previous history.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }

    fn record(&mut self, rv: ResourceVersion, kind: ChangeKind, object: &Object) {
        if self.newest.as_ref().is_none_or(|newest| newest.rv <= rv) {
            self.newest = Some(NewestChange::new(rv, kind, object));
        }
    }

    pub(super) fn newest(&self) -> Option<&NewestChange> {
        self.newest.as_ref()
    }

    /// Verifies upstream's history on a new connection.
    pub(crate) async fn verify(
        &mut self,
        connection: &Connection,
        spec: &MirrorSpec,
        known: KnownRevisions,
    ) -> Result<HistoryVerdict, RequestError> {
        let cluster = cluster_identity(connection).await?;
        let is_other_cluster =
            matches!((&self.cluster, &cluster), (Some(known), Some(found)) if known != found);
        self.cluster = cluster.or(self.cluster.take());
        let Some(highest) = known.read.max(known.by_subscribers) else {
            return Ok(HistoryVerdict::SameHistory);
        };
        if is_other_cluster {
            warn!(resource = %spec.id.resource, "upstream's cluster identity has changed");
            return Ok(HistoryVerdict::Restored);
        }
        let mut revision = newest_revision(connection, spec).await?;
        if revision < highest {
            tokio::time::sleep(REVISION_RECHECK_DELAY).await;
            revision = newest_revision(connection, spec).await?;
        }
        if revision < highest {
            warn!(resource = %spec.id.resource, %revision, known = %highest, "upstream's revision has regressed");
            return Ok(HistoryVerdict::Restored);
        }
        let Some(frontier) = known.read else { return Ok(HistoryVerdict::SameHistory) };
        if self.newest_differs(connection, spec, frontier).await? {
            warn!(resource = %spec.id.resource, %frontier, "upstream's content at the frontier has changed");
            return Ok(HistoryVerdict::Restored);
        }
        Ok(HistoryVerdict::SameHistory)
    }

    /// Reads the most recently changed object at exactly the frontier. A compacted revision proves nothing.
    async fn newest_differs(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
        frontier: ResourceVersion,
    ) -> Result<bool, RequestError> {
        let Some(newest) = &self.newest else { return Ok(false) };
        match newest.differs_at(connection, spec, frontier).await {
            Err(error) if matches!(error.code(), Some(410 | 504)) => Ok(false),
            differs => differs,
        }
    }
}

impl NewestChange {
    pub(super) fn new(rv: ResourceVersion, kind: ChangeKind, object: &Object) -> Self {
        Self { rv, kind, key: object.key().clone(), uid: object.uid().to_owned() }
    }

    /// Whether upstream lacks this change at its own revision.
    pub(super) async fn is_missing(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
    ) -> Result<bool, RequestError> {
        self.differs_at(connection, spec, self.rv).await
    }

    /// Whether the object at `revision` is not what this change has left.
    async fn differs_at(
        &self,
        connection: &Connection,
        spec: &MirrorSpec,
        revision: ResourceVersion,
    ) -> Result<bool, RequestError> {
        // A name that is not UTF-8 has lost bytes in the key, so upstream would not find it.
        if self.key.name().contains(char::REPLACEMENT_CHARACTER) {
            return Ok(false);
        }
        let namespace = spec.is_namespaced.then(|| self.key.namespace());
        let path = RequestTarget::collection(&spec.id.resource, namespace)
            .with_name_selector(self.key.name())
            .with_exact_revision(revision)
            .to_string();
        let response: ListResponse = request::get_json_for(Purpose::Check, connection, &path).await?;
        let found = response.items.unwrap_or_default().pop().map(|item| item.metadata);
        Ok(match self.kind {
            ChangeKind::Put => found
                .is_none_or(|found| found.uid != self.uid || found.resource_version != self.rv.to_string()),
            ChangeKind::Delete => found.is_some_and(|found| found.uid == self.uid),
        })
    }
}

/// The uid of the kube-system namespace, which identifies the cluster; `None` if it is forbidden or missing.
async fn cluster_identity(connection: &Connection) -> Result<Option<String>, RequestError> {
    match request::get_json_for::<ListItem>(Purpose::Check, connection, "/api/v1/namespaces/kube-system")
        .await
    {
        Ok(namespace) => Ok(Some(namespace.metadata.uid).filter(|uid| !uid.is_empty())),
        Err(error) if matches!(error.code(), Some(403 | 404)) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Gets upstream's newest revision from a consistent list that matches nothing, which costs one lookup
/// regardless of the collection's size.
pub(crate) async fn newest_revision(
    connection: &Connection,
    spec: &MirrorSpec,
) -> Result<ResourceVersion, RequestError> {
    let response: ListResponse =
        request::get_json_for(Purpose::Proof, connection, &empty_list(spec).to_string()).await?;
    Ok(response.metadata.resource_version.parse().unwrap_or_default())
}

/// A list that matches no object.
pub(super) fn empty_list(spec: &MirrorSpec) -> RequestTarget {
    RequestTarget::collection(&spec.id.resource, spec.is_namespaced.then_some(UNUSED_NAME))
        .with_param("limit", 1)
        .with_name_selector(UNUSED_NAME)
}
