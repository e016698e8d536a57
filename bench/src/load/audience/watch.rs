//! What one watcher is to watch, and how it begins. The kind is that of the writer whose writes it is judged by.

use std::fmt;
use std::str::FromStr;

use weir_core::ResourceVersion;

use crate::load::client::Client;
use crate::load::collection::Scope;
use crate::load::lists::Unknown;
use crate::load::writer::Writer;

/// One watch that is to be opened.
pub struct Watch {
    pub(super) client: Client,
    pub(super) writer: Writer,
    pub(super) scope: Scope,
}

/// Where watchers begin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Begin {
    /// At the present.
    Now,
    /// With a list at resourceVersion=0, as informers do without WatchList.
    List,
    /// With the collection itself, as a WatchList.
    WatchList,
}

// === impl Watch ===

impl Watch {
    /// A client's watch of a part of a writer's collection.
    pub fn new(client: &Client, writer: &Writer, scope: Scope) -> Self {
        Self { client: client.clone(), writer: writer.clone(), scope }
    }

    /// The last write that it has to bring, and how many in all.
    pub(super) fn wanted(&self) -> (ResourceVersion, u64) {
        self.writer.with_truth(|truth| {
            let writes = truth.all_writes().filter(|(_, write)| write.is_in(&self.scope));
            writes.fold((ResourceVersion::ZERO, 0), |(_, count), (rv, _)| (rv, count + 1))
        })
    }
}

// === impl Begin ===

impl FromStr for Begin {
    type Err = Unknown;

    fn from_str(text: &str) -> Result<Self, Unknown> {
        let mut all = [Self::WatchList, Self::List, Self::Now].into_iter();
        all.find(|begin| begin.to_string() == text).ok_or(Unknown("watchlist, list, now"))
    }
}

impl fmt::Display for Begin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Now => "now",
            Self::List => "list",
            Self::WatchList => "watchlist",
        })
    }
}
