//! The JSON documents on the admin port. `monitor` writes them; the page and the commands read them.

pub(crate) mod addresses;
pub(crate) mod selectors;
pub(crate) mod status;
pub(crate) mod sum;
pub(crate) mod text;
pub(crate) mod top;
pub(crate) mod validity;
