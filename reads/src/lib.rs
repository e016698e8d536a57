//! Decides what weir does with a read, without I/O or a clock. The proxy and the feed act on these decisions, and
//! `weir advise` replays them.
//!
//! [`request`] parses a read, and [`pass`] names the reasons for passing it through. [`rules`] decides who
//! waits for a proof, and what starts a mirror.
//!
//! # Using this crate
//!
//! ```
//! use weir_reads::request::ReadRequest;
//!
//! let (parts, ()) = http::Request::get("/api/v1/pods?watch=true").body(()).unwrap().into_parts();
//! assert!(ReadRequest::parse(&parts, false).is_ok_and(|read| read.is_watch()));
//! ```

pub mod pass;
pub mod request;
pub mod rules;
