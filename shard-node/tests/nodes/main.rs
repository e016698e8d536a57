//! Tests of several shard nodes: shared feeds, failover when a node dies or stalls, and warm starts.

#[cfg(test)]
mod content;
#[cfg(test)]
mod feeds;
#[cfg(test)]
mod idle;
#[cfg(test)]
mod peers;
#[cfg(test)]
mod relay;
#[cfg(test)]
mod warm;
#[cfg(test)]
mod world;
