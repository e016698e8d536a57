//! Watch scenario: many watchers of one collection over shared connections. Writes go to all objects
//! round-robin, whether or not they are watched.

use std::fmt;
use std::str::FromStr;

use crate::check::ExpectedState;
use crate::collection::{ResourceKind, Scope, shard_scopes};
use crate::report::Row;
use crate::run::{Endpoint, RunError};
use crate::schedule::Plan;
use crate::watchers::{SyncMode, WatchSpec, WatcherGroup, WriteFlow, WriteMix};

/// Settings for one watch measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchSettings {
    /// The resource.
    pub kind: ResourceKind,
    /// Number of watchers.
    pub count: usize,
    /// The scope of each watch.
    pub watched: WatchScope,
    /// How each watch starts.
    pub begin: SyncMode,
}

/// The scope of each watch. Nodes, names and ranges are assigned round-robin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchScope {
    /// The whole collection.
    Whole,
    /// The pods of one node.
    Node,
    /// One object.
    Name,
    /// One of this many UID hash ranges.
    Shard(u32),
}

/// Error for an unrecognized watch scope.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected one of  whole, node, name, shard:N")]
pub struct UnknownWatchScope;

impl WatchSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let writer = endpoint.writer(self.kind).await?;
        let scopes = writer.with_expected(|expected| self.scopes(expected))?;
        endpoint.require_support(self.kind, &scopes[0]).await?;
        let client = endpoint.client_with(endpoint.client_options.wire.connections_for(self.count));
        let scopes = scopes.into_iter().cycle().take(self.count);
        let watches = scopes.map(|scope| WatchSpec::new(&client, &writer, scope)).collect();
        let watchers =
            WatcherGroup::open(&endpoint.unmetered(), watches, self.begin).await?.measured_at(endpoint);
        watchers.deliveries(&self.to_string(), WriteMix::new([WriteFlow::all_objects(&writer)])?, plan).await
    }

    /// The scopes to assign to watchers.
    fn scopes(&self, expected: &ExpectedState) -> Result<Vec<Scope>, RunError> {
        let scopes: Vec<_> = match self.watched {
            WatchScope::Whole => vec![Scope::All],
            WatchScope::Node => expected.node_scopes().collect(),
            WatchScope::Name => expected.keys().into_iter().map(Scope::Name).collect(),
            WatchScope::Shard(count) => shard_scopes(count),
        };
        if scopes.is_empty() {
            return Err(RunError::Unfit(format!("{} cannot be watched by {}", self.kind, self.watched)));
        }
        Ok(scopes)
    }
}

impl fmt::Display for WatchSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { kind, count, watched, begin } = self;
        write!(f, "{count} watches of {kind} {watched}")?;
        match begin {
            SyncMode::Now => Ok(()),
            SyncMode::List | SyncMode::WatchList => write!(f, " {begin}"),
        }
    }
}

impl FromStr for WatchScope {
    type Err = UnknownWatchScope;

    fn from_str(text: &str) -> Result<Self, UnknownWatchScope> {
        match text.split_once(':') {
            None if text == "whole" => Ok(Self::Whole),
            None if text == "node" => Ok(Self::Node),
            None if text == "name" => Ok(Self::Name),
            Some(("shard", of)) => {
                let of = of.parse().ok().filter(|of| *of > 0);
                of.map(Self::Shard).ok_or(UnknownWatchScope)
            }
            _ => Err(UnknownWatchScope),
        }
    }
}

impl fmt::Display for WatchScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Whole => f.write_str("whole"),
            Self::Node => f.write_str("node"),
            Self::Name => f.write_str("name"),
            Self::Shard(of) => write!(f, "shard:{of}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn watch_scopes_round_trip_and_invalid_ones_are_rejected() {
        for text in ["whole", "node", "name", "shard:16"] {
            assert_eq!(text.parse::<WatchScope>().unwrap().to_string(), text);
        }
        for text in ["", "shard", "shard:0", "whole:1", "all"] {
            assert!(text.parse::<WatchScope>().is_err(), "{text}");
        }
    }
}
