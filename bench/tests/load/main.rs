//! Tests of the load generator against the simulated apiserver: its counts are accurate, and injected faults
//! fail the run.

#[cfg(test)]
mod common;
#[cfg(test)]
mod controllers;
#[cfg(test)]
mod fill;
#[cfg(test)]
mod kubelets;
#[cfg(test)]
mod lists;
#[cfg(test)]
mod profile;
#[cfg(test)]
mod soak;
#[cfg(test)]
mod storm;
#[cfg(test)]
mod watches;
