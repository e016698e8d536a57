//! Regression traces for the protocol's rules, one test each, run step by step on the real types. A test's
//! name starts with the id of its trace.

mod copies;
mod credit;
mod failover;
mod feeds;
mod joining;
mod lists;
mod ownership;
mod script;
