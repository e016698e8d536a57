//! Writes certificates as PEM.

use pem::{EncodeConfig, LineEnding, Pem};
use rustls_pki_types::CertificateDer;

/// Encodes certificates in order. Use it instead of copying their file, which may hold a key too.
pub fn to_pem(certificates: &[CertificateDer<'_>]) -> String {
    let config = EncodeConfig::new().set_line_ending(LineEnding::LF);
    certificates
        .iter()
        .map(|der| pem::encode_config(&Pem::new("CERTIFICATE", der.as_ref()), config))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_chain_is_encoded_in_order() {
        let chain =
            ["a", "b"].map(|name| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap().cert);
        let encoded = to_pem(&chain.each_ref().map(|certificate| certificate.der().clone()));
        assert_eq!(encoded, chain.map(|certificate| certificate.pem()).concat());
    }
}
