//! Client HTTP: connections, the way of a request, and the bodies of lists and watches. A request is answered from a mirror
//! or passed through; which of the two is decided in [`answer`], before anything is sent.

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
