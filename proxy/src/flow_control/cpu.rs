//! Keeps one client's CPU use from delaying the others.

pub(crate) mod accounting;
pub(crate) mod background;
mod clock;
pub(crate) mod coop;
pub(crate) mod scheduler;
pub(crate) mod spawned;
