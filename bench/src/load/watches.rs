//! Watch scenario: many watchers of one collection over shared connections. Writes go to all objects
//! round-robin, whether or not they are watched.

use std::fmt;
use std::str::FromStr;

use weir_core::ObjectKey;

use super::check::Truth;
use super::collection::{Kind, Scope, nth_range};
use super::report::Row;
use super::run::{Endpoint, RunError};
use super::schedule::Plan;
use super::watchers::{Audience, Begin, Flow, Mix, Watch};

/// Settings for one watch measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WatchSettings {
    /// The resource.
    pub kind: Kind,
    /// Number of watchers.
    pub count: usize,
    /// The scope of each watch.
    pub watched: Watched,
    /// How each watch starts.
    pub begin: Begin,
}

/// The scope of each watch. Nodes, names and ranges are assigned round-robin.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Watched {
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
pub struct UnknownWatch;

// === impl WatchSettings ===

impl WatchSettings {
    /// Measures one row.
    pub async fn run(&self, endpoint: &Endpoint, plan: Plan) -> Result<Row, RunError> {
        let writer = endpoint.writer(self.kind).await?;
        let scopes = writer.with_truth(|truth| self.scopes(truth))?;
        let client = endpoint.client_with(endpoint.manner.wire.connections_for(self.count));
        let scopes = scopes.into_iter().cycle().take(self.count);
        let watches = scopes.map(|scope| Watch::new(&client, &writer, scope)).collect();
        let audience = Audience::open(endpoint, watches, self.begin).await?;
        audience.deliveries(&self.to_string(), Mix::new([Flow::of_all(&writer)])?, plan).await
    }

    /// The scopes to assign to watchers.
    fn scopes(&self, truth: &Truth) -> Result<Vec<Scope>, RunError> {
        let scopes: Vec<_> = match self.watched {
            Watched::Whole => vec![Scope::All],
            Watched::Node => {
                let nodes = truth.distinct(|_, node, _| node.to_owned());
                nodes.into_iter().map(Scope::Node).collect()
            }
            Watched::Name => truth.keys().into_iter().map(|key: ObjectKey| Scope::Name(key)).collect(),
            Watched::Shard(of) => (0..u64::from(of)).map(|n| Scope::Shard(nth_range(n, of.into()))).collect(),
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
            Begin::Now => Ok(()),
            Begin::List | Begin::WatchList => write!(f, " {begin}"),
        }
    }
}

// === impl Watched ===

impl FromStr for Watched {
    type Err = UnknownWatch;

    fn from_str(text: &str) -> Result<Self, UnknownWatch> {
        match text.split_once(':') {
            None if text == "whole" => Ok(Self::Whole),
            None if text == "node" => Ok(Self::Node),
            None if text == "name" => Ok(Self::Name),
            Some(("shard", of)) => {
                let of = of.parse().ok().filter(|of| *of > 0);
                of.map(Self::Shard).ok_or(UnknownWatch)
            }
            _ => Err(UnknownWatch),
        }
    }
}

impl fmt::Display for Watched {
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
            assert_eq!(text.parse::<Watched>().unwrap().to_string(), text);
        }
        for text in ["", "shard", "shard:0", "whole:1", "all"] {
            assert!(text.parse::<Watched>().is_err(), "{text}");
        }
    }
}
