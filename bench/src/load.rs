//! The load generator of `weir bench`: it asks any endpoint of the Kubernetes API as clients do, measures the answers, and
//! checks them while it measures. A fast wrong answer ends a run with an error; it is never a figure.
//!
//! Requests are due at times that are fixed before the first one is sent, and latency counts from there: a server that
//! stalls delays no question, so what it makes others wait shows ([`schedule`]). What is right is known from what the
//! generator itself wrote ([`check`]), not from what another server says.

pub mod audience;
pub mod check;
pub mod client;
pub mod collection;
pub mod compare;
pub mod controllers;
pub mod fill;
pub mod kubelets;
pub mod latency;
pub mod lists;
pub mod measure;
pub mod reading;
pub mod report;
pub mod run;
pub mod schedule;
pub mod servers;
pub mod soak;
pub mod storm;
pub mod target;
pub mod watches;
pub mod writer;
