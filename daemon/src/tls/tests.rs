//! Tests certificate trust, ALPN and session resumption, with real handshakes over an in-memory pipe.

mod check;
#[path = "../../../fuzz/seeds.rs"]
mod seeds;

use std::{path::Path, sync::Arc};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, date_time_ymd};
use rustls::sign::SingleCertAndKey;
use rustls::{ClientConfig, HandshakeKind, NamedGroup, RootCertStore, ServerConfig};
use rustls_pki_types::{CertificateDer, ServerName, UnixTime, pem::PemObject};
use tokio_rustls::{TlsAcceptor, TlsConnector, client::TlsStream};

use super::{
    ServerTls, TlsError, TlsSettings, ca_params, certificate, parse_key_pair, policies, provider,
    server_config, server_verifier, subject,
};
use crate::reload::Reloadable;

fn client(ca_pem: &str, alpn: &[&[u8]]) -> Arc<ClientConfig> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca_pem.as_bytes()).unwrap()).unwrap();
    let mut config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    Arc::new(config)
}

async fn handshake(
    server: &ServerTls,
    client: &Arc<ClientConfig>,
    name: &str,
) -> std::io::Result<TlsStream<tokio::io::DuplexStream>> {
    let (near, far) = tokio::io::duplex(16 * 1024);
    let accept = TlsAcceptor::from(Arc::clone(&server.config)).accept(far);
    let connect =
        TlsConnector::from(Arc::clone(client)).connect(ServerName::try_from(name.to_owned()).unwrap(), near);
    let (accepted, connected) = tokio::join!(accept, connect);
    let connected = connected?;
    accepted?;
    Ok(connected)
}

#[tokio::test]
async fn generated_certificate_covers_only_loopback_names() {
    let server = ServerTls::self_signed().unwrap();
    let client = client(server.ca_pem.as_deref().unwrap(), &[]);
    for name in ["localhost", "127.0.0.1", "::1"] {
        handshake(&server, &client, name).await.unwrap();
    }
    assert!(handshake(&server, &client, "example.com").await.is_err());
}

#[tokio::test]
async fn another_ca_is_not_trusted() {
    let server = ServerTls::self_signed().unwrap();
    let other = ServerTls::self_signed().unwrap();
    let client = client(other.ca_pem.as_deref().unwrap(), &[]);
    assert!(handshake(&server, &client, "localhost").await.is_err());
}

#[tokio::test]
async fn alpn_prefers_http2_and_allows_http1() {
    let server = ServerTls::self_signed().unwrap();
    let ca = server.ca_pem.as_deref().unwrap();
    let both = handshake(&server, &client(ca, &[b"http/1.1", b"h2"]), "localhost").await.unwrap();
    assert_eq!(both.get_ref().1.alpn_protocol(), Some(&b"h2"[..]));
    let old = handshake(&server, &client(ca, &[b"http/1.1"]), "localhost").await.unwrap();
    assert_eq!(old.get_ref().1.alpn_protocol(), Some(&b"http/1.1"[..]));
}

#[tokio::test]
async fn the_key_exchange_is_post_quantum() {
    let server = ServerTls::self_signed().unwrap();
    let client = client(server.ca_pem.as_deref().unwrap(), &[]);
    let stream = handshake(&server, &client, "localhost").await.unwrap();
    let (_, connection) = stream.get_ref();
    assert_eq!(connection.negotiated_key_exchange_group().unwrap().name(), NamedGroup::X25519MLKEM768);
    assert_eq!(connection.handshake_kind(), Some(HandshakeKind::Full), "it takes no second round trip");
}

#[tokio::test]
async fn every_supported_kind_of_key_serves_and_is_verified() {
    for algorithm in [
        &rcgen::PKCS_RSA_SHA512,
        &rcgen::PKCS_ECDSA_P256_SHA256,
        &rcgen::PKCS_ECDSA_P384_SHA384,
        &rcgen::PKCS_ECDSA_P521_SHA512,
        &rcgen::PKCS_ED25519,
        &rcgen::PKCS_ML_DSA_65,
    ] {
        let new_key = || KeyPair::generate_for(algorithm).unwrap();
        let ca = CertifiedIssuer::self_signed(ca_params("servers"), new_key()).unwrap();
        let key = new_key();
        let leaf = CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &ca).unwrap();
        let (certificate, key) = (leaf.pem(), key.serialize_pem());
        let pair = parse_key_pair(Path::new("crt"), certificate.as_bytes(), Path::new("key"), key.as_bytes());
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_cert_resolver(Arc::new(SingleCertAndKey::from(pair.unwrap())));
        let server = ServerTls { config: Arc::new(config), ..ServerTls::self_signed().unwrap() };
        let mut client = Arc::unwrap_or_clone(client(&ca.pem(), &[]));
        let verifier = server_verifier(Path::new("ca"), ca.pem().as_bytes()).unwrap();
        client.dangerous().set_certificate_verifier(verifier);
        let connected = handshake(&server, &Arc::new(client), "localhost").await;
        assert!(connected.is_ok(), "{algorithm:?}: {connected:?}");
    }
}

#[tokio::test]
async fn sessions_are_never_resumed() {
    let server = ServerTls::self_signed().unwrap();
    let client = client(server.ca_pem.as_deref().unwrap(), &[]);
    for _ in 0..3 {
        let stream = handshake(&server, &client, "localhost").await.unwrap();
        assert_eq!(stream.get_ref().1.handshake_kind(), Some(HandshakeKind::Full));
    }
}

#[tokio::test]
async fn loads_files_and_names_the_file_in_errors() {
    let directory = std::env::temp_dir().join(format!("weir-tls-{}", std::process::id()));
    std::fs::create_dir_all(&directory).unwrap();
    let certificate = directory.join("tls.crt");
    let key = directory.join("tls.key");
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(&certificate, made.cert.pem()).unwrap();
    std::fs::write(&key, made.signing_key.serialize_pem()).unwrap();

    let load = |certificate: &Path| Reloadable::key_pair("serving", certificate.to_owned(), key.clone());
    let resolver = Arc::new(SingleCertAndKey::from(load(&certificate).unwrap().current()));
    let server =
        ServerTls { config: server_config(resolver, None, &TlsSettings::default()).unwrap(), ca_pem: None };
    handshake(&server, &client(&made.cert.pem(), &[]), "localhost").await.unwrap();

    let other = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    std::fs::write(&key, other.signing_key.serialize_pem()).unwrap();
    assert!(matches!(load(&certificate), Err(TlsError::Pair(_))), "mismatched key");
    std::fs::write(&certificate, "").unwrap();
    assert!(matches!(load(&certificate), Err(TlsError::NoCertificate { .. })));
    let missing = load(&directory.join("none")).err().unwrap();
    assert!(missing.to_string().ends_with("none\""), "{missing}");
    std::fs::remove_dir_all(&directory).unwrap();
}

#[test]
fn a_key_is_found_among_other_blocks_and_under_a_wrong_label() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let parameters = "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n";
    for text in [
        format!("{certificate}{key}"),
        format!("{key}{certificate}"),
        format!("Bag Attributes\n{parameters}{}{key}{certificate}", made.signing_key.public_key_pem()),
        format!("{certificate}{}", key.replace("PRIVATE KEY", "RSA PRIVATE KEY")),
        format!("{certificate}{}", key.trim_end()).replace('\n', "\r\n"),
    ] {
        let pair = parse_key_pair(Path::new("both"), text.as_bytes(), Path::new("both"), text.as_bytes());
        assert_eq!(pair.unwrap().cert, [made.cert.der().clone()], "{text}");
    }
}

#[test]
fn an_unusable_pair_is_refused_with_the_reason() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap();
    let certificate = made.cert.pem();
    let key = made.signing_key.serialize_pem();
    let block = |label: &str, text: &str| format!("-----BEGIN {label}-----\n{text}\n-----END {label}-----\n");
    for (certificate, key, reason) in [
        (&certificate, &KeyPair::generate().unwrap().serialize_pem(), "certificate and key do not match"),
        (&certificate, &block("ENCRYPTED PRIVATE KEY", "MAA="), r#"the key in "key" is encrypted"#),
        (&certificate, &block("RSA PRIVATE KEY", "Proc-Type: 4,ENCRYPTED\n\nMAA="), "is encrypted"),
        (&certificate, &block("PRIVATE KEY", "MAA="), "is not supported; use a certificate with an RSA key"),
        (&certificate, &key.replace('\n', " "), r#"no private key found in "key""#),
        (&certificate, &certificate, r#"no private key found in "key""#),
        (&key, &key, r#"no certificate found in "crt""#),
        (&block("CERTIFICATE", "MAA="), &key, "is not valid X.509"),
    ] {
        let pair = parse_key_pair(Path::new("crt"), certificate.as_bytes(), Path::new("key"), key.as_bytes());
        let message = pair.unwrap_err().to_string();
        assert!(message.contains(reason), "{reason} in {message}");
    }
}

#[test]
fn a_server_may_be_its_own_ca_or_be_in_the_bundle_but_needs_its_name_and_validity() {
    let key = KeyPair::generate().unwrap();
    let ca = CertifiedIssuer::self_signed(ca_params("servers"), KeyPair::generate().unwrap()).unwrap();
    let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
    let issued = params.signed_by(&key, &ca).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let own_ca = params.self_signed(&key).unwrap();
    let issued_ca = params.signed_by(&key, &ca).unwrap();
    params.not_after = date_time_ymd(2020, 1, 1);
    let expired = params.self_signed(&key).unwrap();
    let damaged = format!("-----BEGIN CERTIFICATE-----\nMAA=\n-----END CERTIFICATE-----\n{}", ca.pem());
    for (case, bundle, leaf, is_trusted) in [
        ("issued", ca.pem(), &issued, true),
        ("damaged bundle", damaged, &issued, true),
        ("in the bundle", issued.pem(), &issued, true),
        ("its own CA", own_ca.pem(), &own_ca, true),
        ("marked as a CA", ca.pem(), &issued_ca, true),
        ("another CA", ca.pem(), &own_ca, false),
        ("another leaf in the bundle", issued.pem(), &issued_ca, false),
        ("expired", expired.pem(), &expired, false),
    ] {
        let verifier = server_verifier(Path::new("ca"), bundle.as_bytes()).unwrap();
        let is_valid_for = |name: &'static str| {
            let name = ServerName::try_from(name).unwrap();
            verifier.verify_server_cert(leaf.der(), &[], &name, &[], UnixTime::now()).is_ok()
        };
        assert_eq!((is_valid_for("localhost"), is_valid_for("other.example")), (is_trusted, false), "{case}");
    }
}

#[test]
fn the_reader_passes_the_fuzz_check_on_its_seeds_with_any_byte_changed() {
    seeds::check("certificate", |seed| {
        check::check(seed);
        for index in 0..seed.len() {
            for mask in [0x01, 0x80] {
                let mut changed = seed.to_vec();
                changed[index] ^= mask;
                check::check(&changed);
            }
        }
    });
}
