//! Response bodies for lists, watches and errors, in each encoding.

pub mod body;
pub mod gzip;
pub mod initial;
pub mod list;
pub(crate) mod prefixed;
pub mod pretty;
mod segmenter;
mod shared;
pub mod status;
mod table;
pub mod watch;
