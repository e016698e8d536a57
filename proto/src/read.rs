//! Reads of a node's content: snapshots, logs, counts and windows. A read that the node cannot serve gets an
//! explicit message that ends the stream. A stream that simply ends is incomplete.

mod chunk;
mod count;
mod entries;
mod list;
mod log;
mod window;

pub use count::{ChecksumResponse, Count, CountCall, CountResponse};
pub use entries::EntryChunk;
pub use list::{List, ListResponse};
pub use log::{Log, LogResponse};
pub use window::{MirrorWindow, WindowPoll, WindowRequest, Windows};
