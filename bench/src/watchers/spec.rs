//! Specification of one watch: its scope and how it starts. Its resource and expected events come from its
//! writer.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;
use std::time::Duration;

use weir_core::{ObjectKey, ResourceVersion};

use super::style::{Stagger, WatchStyle};
use crate::check::{ExpectedState, Violation, WatchCheck};
use crate::client::LoadClient;
use crate::collection::Scope;
use crate::lists::UnknownValue;
use crate::writer::Writer;

/// A watch to open.
pub struct WatchSpec {
    pub(super) client: LoadClient,
    expectation: Expectation,
    pub(super) scope: Scope,
    pub(super) style: WatchStyle,
}

enum Expectation {
    Written(Writer),
    Fixed(Arc<FixedCollection>),
}

/// A collection of any resource that the generator does not write during a run.
pub(crate) struct FixedCollection {
    /// As [`Scope::path`] has it.
    pub(crate) path: String,
    /// The objects that its initial state must have.
    pub(crate) keys: Vec<ObjectKey>,
}

/// How watchers start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncMode {
    /// From the current revision, without initial state.
    Now,
    /// With a list at resourceVersion=0, as informers do without WatchList.
    List,
    /// With initial events (WatchList).
    WatchList,
}

impl WatchSpec {
    /// A watch by `client` of `scope` in the writer's collection.
    pub fn new(client: &LoadClient, writer: &Writer, scope: Scope) -> Self {
        Self {
            client: client.clone(),
            expectation: Expectation::Written(writer.clone()),
            scope,
            style: WatchStyle::Plain,
        }
    }

    pub(crate) fn fixed(client: &LoadClient, collection: &Arc<FixedCollection>) -> Self {
        Self {
            client: client.clone(),
            expectation: Expectation::Fixed(collection.clone()),
            scope: Scope::All,
            style: WatchStyle::Plain,
        }
    }

    /// Asks for protobuf, and for a timeout of up to twice `min_timeout`.
    pub(crate) fn like_client_go(self, min_timeout: Duration) -> Self {
        Self { style: WatchStyle::ClientGo { min_timeout, first_timeout: None }, ..self }
    }

    pub(crate) fn staggered(self, stagger: Option<&Stagger>) -> Self {
        Self { style: stagger.map_or(self.style, |stagger| stagger.apply(self.style)), ..self }
    }

    pub(super) fn writer(&self) -> Option<&Writer> {
        if let Expectation::Written(writer) = &self.expectation { Some(writer) } else { None }
    }

    pub(super) fn path(&self) -> String {
        match &self.expectation {
            Expectation::Written(writer) => writer.list_path(&self.scope),
            Expectation::Fixed(collection) => collection.path.clone(),
        }
    }

    fn read<T: Default>(&self, read: impl FnOnce(&ExpectedState) -> T) -> T {
        self.writer().map_or_default(|writer| writer.with_expected(read))
    }

    /// The newest revision that is known to exist.
    pub(super) fn newest(&self) -> ResourceVersion {
        self.read(ExpectedState::newest)
    }

    /// The revision of the last write after `after` that the watch must deliver, or zero.
    pub(super) fn last_write(&self, after: ResourceVersion) -> ResourceVersion {
        self.read(|expected| {
            let last = expected.writes(after, expected.newest()).rfind(|(_, write)| write.is_in(&self.scope));
            last.map_or_default(|(rv, _)| rv)
        })
    }

    /// Number of writes that the watch must deliver.
    pub(super) fn expected_writes(&self) -> usize {
        self.read(|expected| expected.all_writes().filter(|(_, write)| write.is_in(&self.scope)).count())
    }

    /// Verifies a part of the watch. All writes that had started by its end must have finished.
    pub(super) async fn verify(&self, check: &WatchCheck) -> Result<(), Violation> {
        match (&self.expectation, check.initial()) {
            (Expectation::Written(writer), _) => writer.verify(|expected| check.finish(expected)).await,
            (Expectation::Fixed(collection), Some(list)) => {
                let missing =
                    collection.keys.iter().find(|key| list.items.iter().all(|item| item.key != **key));
                missing.map_or(Ok(()), |key| Err(Violation::Lacking { at: list.rv, key: key.clone() }))
            }
            (Expectation::Fixed(_), None) => Ok(()),
        }
    }
}

impl FromStr for SyncMode {
    type Err = UnknownValue;

    fn from_str(text: &str) -> Result<Self, UnknownValue> {
        let mut all = [Self::WatchList, Self::List, Self::Now].into_iter();
        all.find(|begin| begin.to_string() == text).ok_or(UnknownValue("watchlist, list, now"))
    }
}

impl fmt::Display for SyncMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Now => "now",
            Self::List => "list",
            Self::WatchList => "watchlist",
        })
    }
}
