//! The client-facing HTTP server: connections, request handling, and list and watch response bodies.
//!
//! A request is served from a mirror or passed through to upstream. [`answer`] decides which, before anything
//! is sent.

pub mod ahead;
pub mod answer;
mod aside;
mod background;
pub mod body;
mod budget;
pub mod clients;
pub mod entrance;
pub mod fail;
pub mod fresh;
pub mod gate;
mod gathered;
pub mod get;
pub mod gzip;
mod headed;
mod idle;
pub mod initial;
mod line;
mod lingering;
pub mod list;
pub mod list_body;
mod multiplex;
pub mod pages;
mod passed_watch;
pub mod pretty;
mod reading;
pub mod request;
pub mod server;
mod shared;
mod socket;
mod ticking;
pub mod trail;
mod unread;
pub mod watch;
pub mod watch_body;
