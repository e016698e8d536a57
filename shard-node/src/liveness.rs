//! The liveness rule: a mirror that has had no working watch for 10 s, while the apiserver responds to other
//! requests, is stale.
//!
//! The rule looks at results, not at failures. A feed reports that it had a working watch at some time and
//! how far it had read. Once the mirror has reached that position, it is confirmed as of that time. Without
//! confirmations it ages, so a fault anywhere between the apiserver and the mirror makes it stale, and no
//! retry loop has to cooperate.
//!
//! [`Liveness`] is synchronous and is given the time. [`weir_upstream::Upstream::responds`] says whether the apiserver
//! responds, and [`weir_peer::reports`] fetches the reports of feeds in other processes.
//!
//! A watch counts as working once it has delivered something or has stayed open for a few seconds, and only
//! as long as its connection responds to pings. The apiserver counts as responding if any instance answers
//! anything, even with an error, and takes connections. An error that a load balancer makes itself is no response of the
//! apiserver. The first minute of an apiserver's start does not count either: it gives no feed a watch, so every mirror would go
//! stale just before it could recover.

mod rule;

pub(crate) use rule::STALE_TIMEOUT;
pub use rule::{Content, Liveness, Observation};
pub(crate) use weir_proto::liveness::FeedPhase;
