//! Reduces validated options to an intent: the state to return, or the resourceVersion to watch from.
//!
//! The intent alone decides how the request is served. It includes `limit` because kube-apiserver ignores the
//! limit of some lists.

use std::num::NonZeroU64;

use super::validation::{EXACT, NOT_OLDER_THAN};
use super::{InvalidOption, ListOptions, parse_number};
use crate::continue_token::ContinueToken;
use crate::query::Query;
use crate::resource_version::ResourceVersion;

/// How recent the returned state must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Freshness {
    /// Any state, as for `resourceVersion=0`.
    Any,
    /// At least as recent as the request: a consistent read.
    Consistent,
    /// At least as recent as this resourceVersion.
    NotOlderThan(ResourceVersion),
}

/// The semantics of a list request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ListIntent {
    /// The state to list.
    pub at: ListAt,
    /// The page size. `None` if there is no limit or kube-apiserver would ignore it.
    pub limit: Option<PageLimit>,
}

/// The state that a list returns.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListAt {
    /// A sufficiently recent state.
    Latest(Freshness),
    /// The state at exactly this resourceVersion.
    Exact(ResourceVersion),
    /// A state at least as recent as this resourceVersion. kube-apiserver reads it from etcd and does not
    /// wait for a future resourceVersion.
    Stored(ResourceVersion),
    /// The state of a continue token, starting at the token's key.
    Continue(ContinueToken),
}

/// The maximum number of objects in a page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PageLimit(NonZeroU64);

/// Whether a list can return more than one object.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListScope {
    /// A whole collection, or one namespace of it.
    Collection,
    /// A single object: the selector gives its name, and the namespace is known or the resource is
    /// cluster-scoped.
    Object,
}

/// The form of the request path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathForm {
    /// A regular path. The query decides whether the request is a watch.
    Plain,
    /// The deprecated `/watch/` path, which is always a watch.
    Watch,
}

/// The semantics of a watch request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchIntent {
    /// Send the initial state as `ADDED` events, then later changes.
    State {
        /// How recent the initial state must be.
        freshness: Freshness,
        /// Whether a bookmark marks the end of the initial events.
        has_end_bookmark: bool,
    },
    /// Send only the changes after a recent state.
    Changes {
        /// How recent that state must be.
        freshness: Freshness,
    },
    /// Send the changes after this resourceVersion.
    After(ResourceVersion),
}

/// The semantics of a get request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GetIntent {
    /// Read the object from a sufficiently recent state.
    Point(Freshness),
    /// kube-apiserver rejects the request, with a message that depends on the resource.
    Refused,
}

impl WatchIntent {
    /// The list that finds the state from which the watch starts. `None` if it resumes from a resourceVersion.
    pub fn initial_list(self) -> Option<ListIntent> {
        let (freshness, limit) = match self {
            Self::State { freshness, .. } => (freshness, None),
            Self::Changes { freshness } => (freshness, PageLimit::new(1)),
            Self::After(_) => return None,
        };
        Some(ListIntent { at: ListAt::Latest(freshness), limit })
    }
}

impl ListOptions {
    /// Whether the request is a watch.
    pub fn is_watch(&self, path: PathForm) -> bool {
        self.watch || path == PathForm::Watch
    }

    /// Returns the intent of a list. Fails for an invalid `resourceVersion` or continue token. Call it after
    /// [`ListOptions::validate`].
    pub fn list_intent(&self, scope: ListScope) -> Result<ListIntent, InvalidOption> {
        let limit = PageLimit::new(self.limit);
        if !self.continue_token.is_empty() {
            return self.continue_intent(limit);
        }
        if self.resource_version.is_empty() {
            return Ok(ListIntent { at: ListAt::Latest(Freshness::Consistent), limit });
        }
        let version = parse_version(&self.resource_version)?;
        let is_page = limit.is_some() && self.resource_version != "0";
        let is_exact = match self.resource_version_match.as_str() {
            EXACT => true,
            NOT_OLDER_THAN => false,
            _ if is_page && scope == ListScope::Object && !version.is_zero() => {
                return Ok(ListIntent { at: ListAt::Stored(version), limit });
            }
            _ => is_page && scope == ListScope::Collection,
        };
        let at = match (is_exact, version.is_zero()) {
            (true, false) => ListAt::Exact(version),
            // Zero, but not the string "0": kube-apiserver reads etcd, where revision 0 means the latest.
            (true, true) => ListAt::Latest(Freshness::Consistent),
            (false, true) => ListAt::Latest(Freshness::Any),
            (false, false) => ListAt::Latest(Freshness::NotOlderThan(version)),
        };
        Ok(ListIntent { at, limit: limit.filter(|_| self.resource_version != "0") })
    }

    /// Whether kube-apiserver treats the watch as a streaming list: `sendInitialEvents` is true, or it is
    /// unset, `watch` is true and `resourceVersion` is unset or the string `0`. The `/watch/` path is not enough.
    pub fn streams_list(&self) -> bool {
        self.send_initial_events.unwrap_or(self.watch && matches!(&*self.resource_version, "" | "0"))
    }

    /// Returns the intent of a watch. Fails for an invalid `resourceVersion`. Call it after
    /// [`ListOptions::validate`].
    pub fn watch_intent(&self) -> Result<WatchIntent, InvalidOption> {
        if self.resource_version.is_empty() {
            // A legacy watch that got no defaults is not a consistent read.
            let freshness =
                if self.send_initial_events.is_some() { Freshness::Consistent } else { Freshness::Any };
            return Ok(self.watch_of(freshness));
        }
        let version = parse_version(&self.resource_version)?;
        if version.is_zero() {
            return Ok(self.watch_of(Freshness::Any));
        }
        if self.send_initial_events == Some(true) {
            return Ok(self.watch_of(Freshness::NotOlderThan(version)));
        }
        Ok(WatchIntent::After(version))
    }

    fn continue_intent(&self, limit: Option<PageLimit>) -> Result<ListIntent, InvalidOption> {
        if !matches!(self.resource_version.as_str(), "" | "0") {
            return Err(InvalidOption::Combination("continue allows no resourceVersion other than 0"));
        }
        let at = ListAt::Continue(ContinueToken::decode(&self.continue_token)?);
        Ok(ListIntent { at, limit: limit.filter(|_| self.resource_version != "0") })
    }

    fn watch_of(&self, freshness: Freshness) -> WatchIntent {
        match self.send_initial_events {
            Some(false) => WatchIntent::Changes { freshness },
            Some(true) => WatchIntent::State { freshness, has_end_bookmark: self.allow_watch_bookmarks },
            None => WatchIntent::State { freshness, has_end_bookmark: false },
        }
    }
}

impl PageLimit {
    /// Returns `None`, meaning no limit, if `limit` is zero or negative.
    pub fn new(limit: i64) -> Option<Self> {
        u64::try_from(limit).ok().and_then(NonZeroU64::new).map(Self)
    }

    /// The number of objects, at least 1.
    pub fn get(self) -> u64 {
        self.0.get()
    }
}

impl GetIntent {
    /// Returns the intent of a get. Only `resourceVersion` and `export` are read; list options are ignored.
    pub fn of(query: &Query) -> Self {
        let is_export = query.get("export").is_some_and(super::is_true);
        match query.get("resourceVersion").unwrap_or_default() {
            _ if is_export => Self::Refused,
            "" => Self::Point(Freshness::Consistent),
            text => match parse_version(text) {
                Ok(ResourceVersion::ZERO) => Self::Point(Freshness::Any),
                Ok(version) => Self::Point(Freshness::NotOlderThan(version)),
                Err(_) => Self::Refused,
            },
        }
    }
}

fn parse_version(text: &str) -> Result<ResourceVersion, InvalidOption> {
    parse_number("resourceVersion", text)
}
