//! The background tasks: they read the local authorizer's inputs, check its decisions, and reauthorize open watches.

pub(super) mod cross_check;
pub(super) mod pod_reader;
pub(super) mod rbac_reader;
pub(super) mod recheck;
