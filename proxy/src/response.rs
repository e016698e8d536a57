//! Response bodies for lists, watches and errors, in each encoding.

pub(crate) mod body;
pub(crate) mod gzip;
pub(crate) mod initial;
pub(crate) mod list;
pub(crate) mod prefixed;
pub(crate) mod pretty;
mod segmenter;
mod shared;
pub(crate) mod status;
mod table;
pub(crate) mod watch;
