//! The subcommands of `weir`, one module each.

pub(crate) mod advise;
pub(crate) mod audit_pipe;
pub(crate) mod bench;
pub(crate) mod certs;
pub(crate) mod completion;
pub(crate) mod dev;
pub(crate) mod doctor;
pub(crate) mod group;
pub(crate) mod proxy;
pub(crate) mod rbac;
pub(crate) mod route;
pub(crate) mod serve;
pub(crate) mod shard;
pub(crate) mod status;
pub(crate) mod top;
