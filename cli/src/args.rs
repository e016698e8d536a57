//! Command-line options that several commands share. These modules only parse and validate.

pub(crate) mod audit;
pub(crate) mod authorization;
pub(crate) mod common;
pub(crate) mod limits;
pub(crate) mod parse;
pub(crate) mod tls;
