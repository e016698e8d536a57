//! The paths and names of release 0.1. Nothing else in the workspace may use them.

pub use crate::harness::{
    client, growth, mirror as mirrored, pods, processes, report, scripted, server as served, simulated,
};
