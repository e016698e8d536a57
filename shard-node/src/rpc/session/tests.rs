//! Tests of sessions from a proxy's side: order, pacing and termination. They run in paused time.

mod hostile;
mod life;
mod order;
mod paced;
