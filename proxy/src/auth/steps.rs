//! The steps of the [`Authorizer`](super::Authorizer).

mod grace;
mod local_reads;
pub(super) mod reloading;
pub(super) mod requests;
mod revocations;
pub(super) mod slow_review;
pub(super) mod user_names;
