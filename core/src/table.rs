//! Mirrors of Tables, the form that `kubectl get` requests.
//!
//! Upstream prints every row. A mirror stores it with the object's metadata and selectable fields, and with a
//! timestamp in place of each cell that follows the clock. Those cells are written when the row is sent.
//!
//! Tables are among the apiserver's most expensive reads, and kubectl asks for nothing else. To print the
//! rows from the JSON mirror instead, weir would need every printer of every release. `--mirror` starts no
//! mirror of Tables, because a deployment would pay for those mirrors even if nobody read Tables.
//!
//! A new apiserver release always makes a Table mirror list again, so that weir checks whether it still knows
//! the columns.
//!
//! To keep a cell such as `3 (5m ago)` current, weir finds the time of the last restart in the pod's status,
//! and also counts the restarts. If its count differs from the count in the apiserver's cell, the time may be
//! wrong too, so the feed fails instead of guessing. The row of a bookmark is copied from the bookmark that
//! ends the apiserver's initial events.

mod columns;
mod envelope;
mod restarts;
mod row;
pub(crate) mod time;

pub use columns::mirror_of;
pub use envelope::{EmptyTable, column_definitions, rows_of_bookmark};
pub use row::{stored_event, stored_item, with_row_options, write_row};
