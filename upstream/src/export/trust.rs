//! Tells a client which name to expect in the listener's certificate.

use std::net::IpAddr;

use rustls_pki_types::{CertificateDer, ServerName};
use webpki::EndEntityCert;

/// The DER tag of an IP address among a certificate's alternative names.
const IP_ADDRESS_TAG: u8 = 0x87;

/// The `tls-server-name` with which a client that dials `host` accepts `leaf`. `None` if it needs none, or if
/// no name would do.
pub(super) fn server_name(leaf: &CertificateDer<'_>, host: IpAddr) -> Option<String> {
    let certificate = EndEntityCert::try_from(leaf).ok();
    let is_valid = |address: &IpAddr| {
        let name = ServerName::from(*address);
        certificate.as_ref().is_some_and(|parsed| parsed.verify_is_valid_for_subject_name(&name).is_ok())
    };
    if is_valid(&host) {
        return None;
    }
    let dns_name = certificate.as_ref().and_then(|parsed| parsed.valid_dns_names().next());
    let dns_name = dns_name.map(|name| name.replacen('*', "weir", 1));
    dns_name.or_else(|| address_candidates(leaf).find(is_valid).map(|address| address.to_string()))
}

/// Every byte sequence that is encoded like an IP address name. webpki verifies such names but cannot list them.
fn address_candidates(der: &[u8]) -> impl Iterator<Item = IpAddr> {
    (0..der.len()).filter_map(move |start| match &der[start..] {
        [IP_ADDRESS_TAG, 4, rest @ ..] => rest.first_chunk::<4>().copied().map(IpAddr::from),
        [IP_ADDRESS_TAG, 16, rest @ ..] => rest.first_chunk::<16>().copied().map(IpAddr::from),
        _ => None,
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair};

    use super::*;

    fn certificate(names: &[&str]) -> CertificateDer<'static> {
        let names: Vec<String> = names.iter().copied().map(str::to_owned).collect();
        let key = KeyPair::generate().unwrap();
        CertificateParams::new(names).unwrap().self_signed(&key).unwrap().der().clone()
    }

    #[test]
    fn a_name_is_chosen_only_if_the_certificate_lacks_the_address() {
        for (names, expected) in [
            (&["weir.example", "127.0.0.1"][..], None),
            (&["192.0.2.7", "weir.example"], Some("weir.example")),
            (&["*.proxies.example"], Some("weir.proxies.example")),
            (&["192.0.2.7"], Some("192.0.2.7")),
            (&["2001:db8::7"], Some("2001:db8::7")),
            (&[], None),
        ] {
            let name = server_name(&certificate(names), IpAddr::from([127, 0, 0, 1]));
            assert_eq!(name.as_deref(), expected, "{names:?}");
        }
    }
}
