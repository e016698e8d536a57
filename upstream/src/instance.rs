//! One apiserver and its connection pools. Its name is only for display: data is attributed to a connection id,
//! because behind a load balancer two connections to one instance may reach different apiservers.

use std::fmt;

use crate::{credentials::TlsIdentity, endpoint::Endpoint, pool::Pool};

/// One of the apiservers that weir reads from.
pub struct Instance {
    pub(crate) endpoint: Endpoint,
    /// Connections for requests that carry the client's own credentials.
    pub(crate) client_pool: Pool,
    /// Connections with the front-proxy certificate.
    pub(crate) front_proxy_pool: Pool,
    /// Connections for weir's own requests.
    pub(crate) own_pool: Pool,
}

impl Instance {
    pub(crate) fn new(endpoint: Endpoint) -> Self {
        Self {
            endpoint,
            client_pool: Pool::new(TlsIdentity::Anonymous),
            front_proxy_pool: Pool::new(TlsIdentity::FrontProxy),
            own_pool: Pool::new(TlsIdentity::Own),
        }
    }

    /// The display name: host and port.
    pub fn name(&self) -> &str {
        self.endpoint.name()
    }

    /// Whether the last attempt to connect failed a short time ago, or the instance responds to nothing.
    pub fn is_suspect(&self) -> bool {
        self.endpoint.is_backing_off() || self.endpoint.is_silent()
    }
}

impl fmt::Debug for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Instance").field("name", &self.name()).finish_non_exhaustive()
    }
}
