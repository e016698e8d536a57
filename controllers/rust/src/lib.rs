//! Divides the objects of a kube-rs controller among its replicas. It works with any apiserver.
//!
//! The replicas are the members of a group, which is one Lease. Every object belongs to one of 256 slots, and
//! the crate elects one owner for each slot:
//!
//! 1. At most one member reconciles the objects of a slot.
//! 2. A new owner starts with caches that hold every acknowledged write of the old one.
//! 3. The latest state of every existing object is reconciled.
//! 4. No reconcile finds its object or a child missing because the slot moved.
//!
//! A member that cannot renew its membership cancels its reconciles and joins again. It exits the process only if a
//! reconcile does not end in time.
//!
//! ```no_run
//! use k8s_openapi::api::core::v1::{ConfigMap, Secret};
//! use kube::runtime::{Controller, controller::Action, watcher};
//! use kube::{Api, Client, Config};
//! # use std::sync::Arc;
//! # async fn reconcile(_: Arc<ConfigMap>, _: Arc<()>) -> kube::Result<Action> { Ok(Action::await_change()) }
//! # fn retry(_: Arc<ConfigMap>, _: &kube::Error, _: Arc<()>) -> Action { Action::await_change() }
//!
//! # async fn operate() -> anyhow::Result<()> {
//! let config = Config::infer().await?;
//! let client = Client::try_from(config.clone())?;
//! let member = weir_sharding::join(config, "my-operator").await?;
//! let (maps, changed) = member.primary(Api::<ConfigMap>::all(client.clone()), watcher::Config::default())?;
//! let controller = Controller::for_stream(changed, maps).owns(Api::<Secret>::all(client), watcher::Config::default());
//! member.run_controller(controller, reconcile, retry, Arc::new(())).await?;
//! # Ok(())
//! # }
//! ```

mod cache;
mod controller;
mod decide;
mod error;
mod health;
mod key;
mod lease;
mod member;
mod ownership;
mod selector;
mod slots;
mod successors;
mod suspects;
mod sweeps;
mod table;
#[cfg(test)]
mod tests;
mod triggers;
mod wake;

pub use error::Error;
pub use member::{Member, Options, join, join_with};
pub use ownership::Status;
pub use slots::slot_of;
pub use triggers::Triggers;
