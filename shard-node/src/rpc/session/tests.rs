//! Tests of sessions from a proxy's side: order, pacing and termination. They run in paused time.

mod lifecycle;
mod order;
mod schedule;
mod violations;
