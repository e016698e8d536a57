//! Reads of a node's content: snapshots, logs, counts and windows. A read that the node cannot serve gets an
//! explicit message that ends the stream. A stream that simply ends is incomplete.

mod count;
mod list;
mod log;
mod window;

pub use count::{Count, CountAnswer};
pub use list::{List, ListAnswer};
pub use log::{Log, LogAnswer};
pub use window::{MirrorWindow, WindowRequest, Windows};
