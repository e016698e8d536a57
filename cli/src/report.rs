//! The JSON documents on the admin port. `monitor` writes them; `weir status`, `weir top` and the page read them.

pub(crate) mod status;
pub(crate) mod text;
pub(crate) mod top;
