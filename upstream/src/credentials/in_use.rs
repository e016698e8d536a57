//! The certificates with which a connection would be opened now. Each result is empty if there is none.

use rustls_pki_types::CertificateDer;

use crate::Upstream;

impl Upstream {
    /// The configured CAs that verify the server.
    pub fn ca_pem(&self) -> Vec<u8> {
        self.credentials().current.load().ca_pem.clone()
    }

    /// weir's client certificate, unless it comes from a credential plugin, which renews it by itself.
    pub fn configured_client_chain(&self) -> Vec<CertificateDer<'static>> {
        let current = self.credentials().current.load();
        let is_configured =
            current.user.client_certificate.is_some() || current.user.client_certificate_data.is_some();
        if is_configured { current.chain.clone() } else { Vec::new() }
    }

    /// The front-proxy certificate.
    pub fn front_proxy_chain(&self) -> Vec<CertificateDer<'static>> {
        self.credentials().front_proxy().map_or_default(|proxy| proxy.key_pair().cert.clone())
    }
}
