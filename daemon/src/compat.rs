//! The names and signatures of earlier releases.

#[doc(hidden)]
pub mod followed {
    pub use crate::reload::{Contents, Files, Followed, Reloads};
}
