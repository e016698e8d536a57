//! The load generator in front of the simulated apiserver: what it measures is there, and what that apiserver does wrong on
//! purpose ends the run.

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
mod soak;
#[cfg(test)]
mod storm;
#[cfg(test)]
mod watches;
