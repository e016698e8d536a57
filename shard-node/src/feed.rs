//! The feed: lists and watches one mirror's resource on one upstream instance, and delivers it to shards.
//!
//! * [`ring`] buffers recent events, so that the upstream watch never waits for a subscriber.
//! * [`plan`] decides which instance to read, and whether to list or watch.
//! * [`reader`] carries that out with [`list`] and [`watch`], and makes side requests for late subscribers.
//! * [`verify`] checks on every new connection that upstream's history is unchanged.

mod beside;
pub mod consistency;
pub mod describe;
mod events;
mod facts;
mod failure;
pub mod handle;
pub(crate) mod health;
pub mod list;
mod list_memory;
pub mod metrics;
mod pacing;
mod page_retry;
pub mod plan;
pub mod prove;
mod question;
pub mod reader;
mod recent;
mod registration;
pub mod request;
mod restarts;
pub mod ring;
pub mod scope;
pub mod subscription;
pub mod tick;
pub mod verify;
mod waiting;
pub mod watch;
