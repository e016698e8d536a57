//! List and get semantics: the revision that a request needs, and how an instance serves it.
//!
//! An instance waits for a revision rather than serve an older one. Nothing here blocks; it returns
//! [`Step::Wait`]. Pages from the watch cache and from the log encode their continue tokens differently.

use std::cell::Cell;
use std::sync::Arc;

use weir_core::continue_token::{ContinueToken, KeySpelling, TokenVersion};
use weir_core::{ResourceVersion, Status};

use crate::catalog::{ResourceId, ResourceInfo};
use crate::errors::{self, ExpiredRequest};
use crate::instance::Instance;
use crate::log::Log;
use crate::object::{Object, StoreKey};
use crate::selection::Selection;

/// Outcome of a read that may have to wait.
#[derive(Debug, Clone)]
pub enum Step<T> {
    /// The result.
    Ready(T),
    /// The instance has to reach this revision first.
    Wait(ResourceVersion),
}

/// Whether the caller can still wait for a lagging instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WaitState {
    /// The wait has not timed out.
    Waits,
    /// The wait has timed out.
    Exhausted,
}

/// The revision that a list requests.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ListVersion {
    /// The instance's cached state; the limit is ignored.
    Any,
    /// At least this revision.
    NotOlderThan(ResourceVersion),
    /// At least the log's revision when the request arrived.
    Consistent(ResourceVersion),
    /// Exactly this revision.
    Exact(ResourceVersion),
    /// Exactly the revision of a continue token. With `resourceVersion=0`, the watch cache ignores the limit.
    Token {
        /// The token's revision.
        at: ResourceVersion,
        /// Whether `resourceVersion=0` came with it.
        any: AnyState,
    },
    /// The current state of the log, bypassing the watch cache.
    Direct,
}

/// Whether a request with a continue token also set `resourceVersion=0`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum AnyState {
    /// It did.
    Asked,
    /// It did not.
    NotAsked,
}

/// One list request.
#[derive(Debug, Clone)]
pub struct ListQuery {
    /// The resource.
    pub resource: ResourceId,
    /// One namespace of it, or all.
    pub namespace: Option<String>,
    /// Label and field selectors.
    pub selection: Selection,
    /// The requested revision.
    pub version: ListVersion,
    /// Maximum number of items.
    pub limit: Option<usize>,
    /// The first key to consider, relative to the resource or namespace, without a leading slash.
    pub start: String,
}

/// Where the next page begins.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct NextPage {
    /// The continue token.
    pub(crate) token: ContinueToken,
    /// The token's key encoding: the watch cache adds a leading slash, the log does not.
    pub(crate) spelling: KeySpelling,
}

/// One page of a list.
#[derive(Debug, Clone)]
pub struct Page {
    /// The objects, in the order of their keys.
    pub items: Vec<Arc<Object>>,
    /// The revision of the list.
    pub rv: ResourceVersion,
    /// Set when there may be more.
    pub(crate) next: Option<NextPage>,
    /// The `remainingItemCount`, if reported.
    pub(crate) remaining: Option<u64>,
    /// Whether to add an unknown field to the list's metadata (an injected fault).
    pub(crate) has_unknown_fields: bool,
}

/// An instance and its log, borrowed for one read.
#[derive(Debug)]
pub(crate) struct InstanceReader<'a> {
    pub(crate) log: &'a Log,
    pub(crate) instance: &'a mut Instance,
    pub(crate) info: &'a ResourceInfo,
    pub(crate) scanned: &'a Cell<usize>,
}

impl ListVersion {
    /// The lowest revision that an instance must have reached.
    fn min_revision(self) -> ResourceVersion {
        match self {
            Self::Any | Self::Direct => ResourceVersion::ZERO,
            Self::NotOlderThan(rv) | Self::Consistent(rv) | Self::Exact(rv) | Self::Token { at: rv, .. } => {
                rv
            }
        }
    }

    fn exact(self) -> Option<ResourceVersion> {
        match self {
            Self::Exact(at) | Self::Token { at, .. } => Some(at),
            Self::Any | Self::NotOlderThan(_) | Self::Consistent(_) | Self::Direct => None,
        }
    }
}

impl ListQuery {
    fn prefix(&self) -> String {
        self.namespace.as_ref().map_or_else(String::new, |namespace| format!("{namespace}/"))
    }
}

impl InstanceReader<'_> {
    /// Serves a list.
    ///
    /// # Errors
    ///
    /// 410 for a compacted revision, 504 for one that the instance has not reached.
    pub(crate) fn list(&mut self, query: &ListQuery, wait: WaitState) -> Result<Step<Page>, Status> {
        let resource = query.resource;
        let min_revision = query.version.min_revision();
        if !self.info.is_cached() {
            return self.list_uncached(query).map(Step::Ready);
        }
        self.catch_up(resource, query.version);
        if self.instance.cache_revision(self.log, resource) < min_revision {
            return match (wait, query.version) {
                (WaitState::Waits, _) => Ok(Step::Wait(min_revision)),
                (WaitState::Exhausted, ListVersion::Consistent(_)) => Ok(Step::Ready(self.current(query))),
                (WaitState::Exhausted, _) => Err(self.too_new(resource, min_revision)),
            };
        }
        if let Some(at) = query.version.exact() {
            return self.list_exact(query, at).map(Step::Ready);
        }
        if query.version == ListVersion::Direct {
            return Ok(Step::Ready(self.current(query)));
        }
        let at = self.instance.cache_revision(self.log, resource);
        let limit = query.limit.filter(|_| query.version != ListVersion::Any);
        Ok(Step::Ready(self.page(query, at, limit, KeySpelling::Slash)))
    }

    /// Serves a get; `version` is never exact.
    ///
    /// # Errors
    ///
    /// 404 for a missing object, 504 for a revision that the instance has not reached.
    pub(crate) fn get(
        &mut self,
        resource: ResourceId,
        key: &StoreKey,
        version: ListVersion,
        wait: WaitState,
    ) -> Result<Step<Arc<Object>>, Status> {
        let min_revision = version.min_revision();
        if !self.info.is_cached() && min_revision > self.log.head() {
            return Err(errors::too_new(min_revision, self.log.head(), 0));
        }
        let is_direct = version == ListVersion::Direct || !self.info.is_cached();
        if !is_direct {
            self.catch_up(resource, version);
            if self.instance.cache_revision(self.log, resource) < min_revision {
                return match wait {
                    WaitState::Waits => Ok(Step::Wait(min_revision)),
                    WaitState::Exhausted => Err(self.too_new(resource, min_revision)),
                };
            }
        }
        let at = if is_direct { self.log.head() } else { self.instance.applied() };
        let object = self.log.get(resource, key, at).map(|object| self.as_served(object));
        object.map(Step::Ready).ok_or_else(|| errors::not_found(self.info, key.name()))
    }

    /// Requests a progress notification if the resource's cache has not reached `version`.
    pub(crate) fn catch_up(&mut self, resource: ResourceId, version: ListVersion) {
        if self.instance.cache_revision(self.log, resource) < version.min_revision() {
            self.instance.notify(resource);
        }
    }

    pub(crate) fn too_new(&self, resource: ResourceId, wanted: ResourceVersion) -> Status {
        errors::too_new(wanted, self.instance.cache_revision(self.log, resource), 1)
    }

    fn list_uncached(&self, query: &ListQuery) -> Result<Page, Status> {
        let min_revision = query.version.min_revision();
        if min_revision > self.log.head() {
            return Err(errors::too_new(min_revision, self.log.head(), 0));
        }
        match query.version.exact() {
            Some(at) => self.list_log_at(query, at),
            None => Ok(self.current(query)),
        }
    }

    /// Lists at an exact revision, from a cache snapshot if there is one, otherwise from the log.
    fn list_exact(&self, query: &ListQuery, at: ResourceVersion) -> Result<Page, Status> {
        if !self.has_snapshot(query.resource, at) {
            return self.list_log_at(query, at);
        }
        let ignores_limit = matches!(query.version, ListVersion::Token { any: AnyState::Asked, .. });
        let limit = query.limit.filter(|_| !ignores_limit);
        Ok(self.page(query, at, limit, KeySpelling::Slash))
    }

    fn list_log_at(&self, query: &ListQuery, at: ResourceVersion) -> Result<Page, Status> {
        if at >= self.log.compacted() {
            return Ok(self.page(query, at, query.limit, KeySpelling::Bare));
        }
        Err(errors::expired(match query.version {
            ListVersion::Token { .. } => {
                let token = ContinueToken { rv: TokenVersion::Latest, start: query.start.clone() };
                ExpiredRequest::Page { fresh: token.encode(KeySpelling::Bare) }
            }
            _ => ExpiredRequest::List,
        }))
    }

    /// Whether the cache has a snapshot for `at`. Its initial list and each event create one; compaction
    /// drops older ones.
    fn has_snapshot(&self, resource: ResourceId, at: ResourceVersion) -> bool {
        let started = self.instance.started();
        let compacted = self.log.compacted();
        let first = (started >= compacted).then_some(started).filter(|first| *first <= at);
        let after = ResourceVersion::new(started.max(compacted).get().saturating_sub(1));
        first.or_else(|| self.log.newest(resource, after, at)).is_some()
    }

    /// An object as the instance's release serializes it.
    pub(crate) fn as_served(&self, object: &Arc<Object>) -> Arc<Object> {
        self.instance.release().serialize(self.info, object)
    }

    /// Counts an object that a read passes over. For one name, etcd reads only that key.
    pub(crate) fn count_scan(&self, selection: &Selection, object: &Object) {
        let is_read =
            !self.info.is_cached() && selection.name().is_none_or(|name| name == object.key().name());
        self.scanned.set(self.scanned.get() + usize::from(is_read));
    }

    fn current(&self, query: &ListQuery) -> Page {
        self.page(query, self.log.head(), query.limit, KeySpelling::Bare)
    }

    fn page(
        &self,
        query: &ListQuery,
        at: ResourceVersion,
        limit: Option<usize>,
        spelling: KeySpelling,
    ) -> Page {
        let prefix = query.prefix();
        let from = format!("{prefix}{}", query.start);
        let mut candidates = self.log.objects_at(query.resource, &prefix, &from, at);
        let read = candidates.by_ref().inspect(|object| self.count_scan(&query.selection, object));
        let wanted = read.filter(|object| query.selection.matches(object));
        let wanted = wanted.take(limit.unwrap_or(usize::MAX));
        let items: Vec<_> = wanted.map(|object| self.as_served(object)).collect();
        let left = if limit == Some(items.len()) { candidates.count() as u64 } else { 0 };
        let last = items.last().filter(|_| left > 0);
        let next = last.map(|last| NextPage {
            token: ContinueToken::after(&last.key().as_str()[prefix.len()..], at),
            spelling,
        });
        let remaining = next.as_ref().filter(|_| query.selection.is_everything()).map(|_| left);
        Page { items, rv: at, next, remaining, has_unknown_fields: false }
    }
}
