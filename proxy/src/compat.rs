//! The paths and names of release 0.1. Nothing else in the workspace may use them.

#![expect(missing_docs, reason = "the items are documented under their current names")]

mod auth;
mod drain;
mod hub;
mod merge;
mod mirror;
mod passthrough;
mod peers;

pub mod http {
    pub mod ahead {
        pub use crate::freshness::prefetch::*;
    }
    pub mod answer {
        pub use crate::handler::*;
    }
    pub mod body {
        pub use crate::response::body::*;
    }
    pub mod clients {
        pub use crate::flow_control::*;
    }
    pub mod entrance {
        pub use crate::server::accept::*;
    }
    pub mod fail {
        pub use crate::response::status::*;
    }
    pub mod fresh {
        pub use crate::freshness::*;
    }
    pub mod gate {
        pub use crate::flow_control::fallback::*;
    }
    pub mod get {
        pub use crate::handler::get::*;
    }
    pub mod gzip {
        pub use crate::response::gzip::*;
    }
    pub mod initial {
        pub use crate::response::initial::*;
    }
    pub mod list {
        pub use crate::handler::list::*;
    }
    pub mod list_body {
        pub use crate::response::list::*;
    }
    pub mod pages {
        pub use crate::freshness::upstream_list::*;
    }
    pub mod pretty {
        pub use crate::response::pretty::*;
    }
    pub mod request {
        pub use crate::request::*;
    }
    pub mod server {
        pub use crate::server::*;
    }
    pub mod trail {
        pub use crate::audit::context::*;
    }
    pub mod watch {
        pub use crate::handler::watch::*;
    }
    pub mod watch_body {
        pub use crate::response::watch::*;
    }
}
