//! Specification of one watch: its scope and how it starts. Its resource and expected events come from its
//! writer.

use std::fmt;
use std::str::FromStr;

use weir_core::ResourceVersion;

use crate::load::client::LoadClient;
use crate::load::collection::Scope;
use crate::load::lists::UnknownValue;
use crate::load::writer::Writer;

/// A watch to open.
pub struct WatchSpec {
    pub(super) client: LoadClient,
    pub(super) writer: Writer,
    pub(super) scope: Scope,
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
        Self { client: client.clone(), writer: writer.clone(), scope }
    }

    /// The revision of the last write that the watch must deliver, and the number of such writes.
    pub(super) fn expected_writes(&self) -> (ResourceVersion, u64) {
        self.writer.with_expected(|expected| {
            let writes = expected.all_writes().filter(|(_, write)| write.is_in(&self.scope));
            writes.fold((ResourceVersion::ZERO, 0), |(_, count), (rv, _)| (rv, count + 1))
        })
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
