//! The method names of release 0.1 in `passthrough`.

use http::Response;
use http::request::Parts;
use weir_core::Status;

use crate::drain::Drain;
use crate::passthrough::{PassedBody, Passthrough};

impl Passthrough {
    #[doc(hidden)]
    #[must_use]
    pub fn drained_by(self, drain: Drain) -> Self {
        self.with_drain(drain)
    }

    #[doc(hidden)]
    pub async fn read_for(
        &self,
        client: &Parts,
        (path, accept): (&str, &str),
    ) -> Result<Response<PassedBody>, Status> {
        self.get_as_client(client, path, accept).await
    }
}
