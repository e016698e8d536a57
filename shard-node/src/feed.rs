//! The feed: reads one mirror from one upstream instance and hands it to shards. [`ring`] holds what was read last, so
//! that reading from upstream never waits for a subscriber; [`plan`] decides what to do next; [`reader`] does it, over
//! [`list`] and [`watch`], with what late subscribers need beside the main watch; and [`verify`] asks on every new connection whether upstream's history is still the same.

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
