//! The rule that chooses among the replicas of a shard: a node is left when another one does the same job better.
//!
//! The dearer a move is, the more evidence it takes:
//!
//! | what moves | its price | it leaves a node that | module |
//! |---|---|---|---|
//! | a read | none | has responded more slowly than a replica | [`response_time`] |
//! | a mirror's watches | a registration and a log for each interest | lacks a revision that a replica had a second ago | [`lag`] |
//! | a session | that, for all mirrors | is silent while a replica is heard | [`silence`] |
//!
//! A node is compared only with its own replicas. So a lost zone is found as fast as a lost node, and load that slows
//! all nodes alike moves nothing.

pub(crate) mod lag;
pub(crate) mod response_time;
pub(crate) mod silence;
