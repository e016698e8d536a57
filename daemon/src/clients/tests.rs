//! Tests serving certificate reloads and client certificate authentication, with real handshakes over an
//! in-memory pipe.

use std::{
    fs,
    path::{Path, PathBuf},
};

use rcgen::{CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, KeyPair, date_time_ymd};
use rustls::{
    ClientConfig, HandshakeKind, ProtocolVersion, RootCertStore, SupportedProtocolVersion,
    version::{TLS12, TLS13},
};
use rustls_pki_types::{PrivateKeyDer, ServerName, pem::PemObject};
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::*;
use crate::{peer::tests::TempDirectory, tls::ca_params};

const CN: &[u8] = &[0x55, 4, 3];
const O: &[u8] = &[0x55, 4, 10];

type Ca = CertifiedIssuer<'static, KeyPair>;

/// A certificate and its key.
struct PemPair {
    certificate: String,
    key: String,
}

fn ca(name: &str) -> Ca {
    CertifiedIssuer::self_signed(ca_params(name), KeyPair::generate().unwrap()).unwrap()
}

fn params(name: &str, usage: ExtendedKeyUsagePurpose) -> CertificateParams {
    let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    params.distinguished_name.push(DnType::OrganizationName, "devs");
    // rcgen keeps one value per attribute type, but treats a custom OID as a different type.
    params.distinguished_name.push(DnType::CustomDnType(vec![2, 5, 4, 10]), "ops");
    params.extended_key_usages = vec![usage];
    params
}

/// Issues a certificate.
fn signed(ca: &Ca, params: &CertificateParams) -> PemPair {
    let key = KeyPair::generate().unwrap();
    PemPair { certificate: params.signed_by(&key, ca).unwrap().pem(), key: key.serialize_pem() }
}

fn client_pair(ca: &Ca, name: &str) -> PemPair {
    signed(ca, &params(name, ExtendedKeyUsagePurpose::ClientAuth))
}

fn server_pair(ca: &Ca, name: &str) -> PemPair {
    signed(ca, &params(name, ExtendedKeyUsagePurpose::ServerAuth))
}

/// Writes a certificate and key, replacing any existing files.
fn write_pair(directory: &Path, pair: &PemPair) -> ListenerCertificate {
    let certificate = directory.join("tls.crt");
    let key = directory.join("tls.key");
    fs::write(&certificate, &pair.certificate).unwrap();
    fs::write(&key, &pair.key).unwrap();
    ListenerCertificate::Files { certificate, key }
}

fn write_ca(directory: &Path, pem: &str) -> PathBuf {
    let path = directory.join("client-ca.crt");
    fs::write(&path, pem).unwrap();
    path
}

/// A client that trusts the CA `trusted` and optionally presents the certificate `own`.
fn connector(
    trusted: &str,
    own: Option<&PemPair>,
    versions: &[&'static SupportedProtocolVersion],
) -> TlsConnector {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(trusted.as_bytes()).unwrap()).unwrap();
    let builder = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(versions)
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match own {
        None => builder.with_no_client_auth(),
        Some(PemPair { certificate, key }) => {
            let chain = vec![CertificateDer::from_pem_slice(certificate.as_bytes()).unwrap()];
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            // Ignore the server's CA hints, so that the client can present an untrusted certificate.
            let key = CertifiedKey::from_der(chain, key, &provider()).unwrap();
            builder.with_client_cert_resolver(Arc::new(rustls::sign::SingleCertAndKey::from(key)))
        }
    };
    config.alpn_protocols = vec![b"h2".to_vec()];
    TlsConnector::from(Arc::new(config))
}

async fn handshake(
    tls: &ClientTls,
    connector: &TlsConnector,
) -> std::io::Result<(server::TlsStream<DuplexStream>, client::TlsStream<DuplexStream>)> {
    let (near, far) = tokio::io::duplex(16 * 1024);
    let name = ServerName::try_from("localhost").unwrap();
    let accept = TlsAcceptor::from(tls.config()).accept(far);
    let (accepted, connected) = tokio::join!(accept, connector.connect(name, near));
    let connected = connected?;
    Ok((accepted?, connected))
}

/// Performs a handshake and returns the client's chain as the server sees it.
async fn presented(tls: &ClientTls, connector: &TlsConnector) -> Option<PresentedChain> {
    let (accepted, _) = handshake(tls, connector).await.expect("the handshake accepts any certificate");
    tls.presented(accepted.get_ref().1.peer_certificates())
}

#[tokio::test]
async fn negotiates_tls12_and_tls13_without_resumption() {
    let directory = TempDirectory::new();
    let ca = ca("clients");
    let ca_file = write_ca(directory.path(), &ca.pem());
    for client_ca in [None, Some(ca_file)] {
        let tls = ClientTls::new(ListenerCertificate::Loopback, client_ca).unwrap();
        for (version, number) in [(&TLS12, ProtocolVersion::TLSv1_2), (&TLS13, ProtocolVersion::TLSv1_3)] {
            let own = client_pair(&ca, "bob");
            let connector = connector(tls.ca_pem().unwrap(), Some(&own), &[version]);
            for _ in 0..3 {
                let (mut accepted, mut connected) = handshake(&tls, &connector).await.unwrap();
                // Session tickets, if any, arrive before the first byte of data.
                tokio::io::AsyncWriteExt::write_all(&mut accepted, b"x").await.unwrap();
                connected.read_u8().await.unwrap();
                let session = connected.get_ref().1;
                assert_eq!(session.protocol_version(), Some(number));
                assert_eq!(session.alpn_protocol(), Some(&b"h2"[..]));
                assert_eq!(session.handshake_kind(), Some(HandshakeKind::Full));
            }
        }
    }
}

#[tokio::test]
async fn reload_applies_to_new_handshakes_and_skips_invalid_pairs() {
    let directory = TempDirectory::new();
    let old = ca("old");
    let new = ca("new");
    let tls = ClientTls::new(write_pair(directory.path(), &server_pair(&old, "one")), None).unwrap();
    let reloads = ReloadMetrics::default();
    let ServingCertificate::Reloadable(pair) = &*tls.0.serving else {
        panic!("expected a certificate from files")
    };
    let mut reloader = pair.reloader(&reloads);
    let both = [&TLS12, &TLS13];
    let trusts = |ca: &Ca| connector(&ca.pem(), None, &both);
    let (mut accepted, mut open) = handshake(&tls, &trusts(&old)).await.unwrap();

    write_pair(
        directory.path(),
        &PemPair { key: server_pair(&new, "other").key, ..server_pair(&new, "two") },
    );
    reloader.poll().await;
    reloader.poll().await;
    handshake(&tls, &trusts(&old)).await.expect("the previous pair stays in use");
    assert_eq!(counts(&reloads), (0, 1, 1), "reloads, rejections, stale");

    write_pair(directory.path(), &server_pair(&new, "three"));
    reloader.poll().await;
    handshake(&tls, &trusts(&new)).await.unwrap();
    assert!(handshake(&tls, &trusts(&old)).await.is_err());
    assert_eq!(counts(&reloads), (1, 1, 0));

    tokio::io::AsyncWriteExt::write_all(&mut accepted, b"x").await.unwrap();
    assert_eq!(open.read_u8().await.unwrap(), b'x', "an open connection survives the reload");
}

/// The listener's reload count, rejection count and stale gauge.
fn counts(reloads: &ReloadMetrics) -> (u64, u64, u64) {
    let mut registry = prometheus_client::registry::Registry::default();
    reloads.register(&mut registry);
    let mut page = String::new();
    prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
    let value = |name: &str| {
        let series = format!("{name}{{files=\"listener\"}} ");
        page.lines().find_map(|line| line.strip_prefix(&series)).map_or(0, |value| value.parse().unwrap())
    };
    (
        value("certificate_reloads_total"),
        value("certificate_refusals_total"),
        value("certificate_files_stale"),
    )
}

#[tokio::test]
async fn only_valid_client_certificates_from_the_ca_are_verified() {
    let directory = TempDirectory::new();
    let trusted = ca("clients");
    let other = ca("strangers");
    let tls = ClientTls::new(ListenerCertificate::Loopback, Some(write_ca(directory.path(), &trusted.pem())));
    let tls = tls.unwrap();
    let server = tls.ca_pem().unwrap().to_owned();
    for version in [&TLS12, &TLS13] {
        let with = |own: Option<&PemPair>| connector(&server, own, &[version]);
        let result = presented(&tls, &with(Some(&client_pair(&trusted, "bob")))).await.unwrap().verify();
        let ChainVerification::Verified(certificate) = result else { panic!("{result:?}") };
        assert_eq!(certificate.subject.values(CN).collect::<Vec<_>>(), ["bob"]);
        assert_eq!(certificate.subject.values(O).collect::<Vec<_>>(), ["devs", "ops"]);
        assert_eq!(certificate.sha256.len(), 64);

        let mut expired = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
        expired.not_after = date_time_ymd(2020, 1, 1);
        let mut early = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
        early.not_before = date_time_ymd(4000, 1, 1);
        for invalid in [
            client_pair(&other, "bob"),
            signed(&trusted, &expired),
            signed(&trusted, &early),
            server_pair(&trusted, "bob"),
        ] {
            assert_eq!(
                presented(&tls, &with(Some(&invalid))).await.unwrap().verify(),
                ChainVerification::Unknown
            );
        }
        assert!(presented(&tls, &with(None)).await.is_none());
    }
}

#[tokio::test]
async fn replacing_the_ca_invalidates_open_connections() {
    let directory = TempDirectory::new();
    let old = ca("old");
    let new = ca("new");
    let file = write_ca(directory.path(), &old.pem());
    let tls = ClientTls::new(ListenerCertificate::Loopback, Some(file)).unwrap();
    let ClientAuth::Enabled(client_ca) = &tls.0.client_auth else { panic!("expected a client CA") };
    let mut reloader = client_ca.reloader(&ReloadMetrics::default());
    let with = |ca: &Ca| connector(tls.ca_pem().unwrap(), Some(&client_pair(ca, "bob")), &[&TLS13]);
    let open = presented(&tls, &with(&old)).await.unwrap();
    assert!(matches!(open.verify(), ChainVerification::Verified(_)));
    write_ca(directory.path(), "nonsense");
    reloader.poll().await;
    assert!(matches!(open.verify(), ChainVerification::Verified(_)), "the previous CA stays in use");
    write_ca(directory.path(), &new.pem());
    reloader.poll().await;
    assert_eq!(open.verify(), ChainVerification::Unknown);
    assert!(matches!(presented(&tls, &with(&new)).await.unwrap().verify(), ChainVerification::Verified(_)));
}

#[tokio::test]
async fn default_certificate_restricts_the_listener_to_loopback() {
    let directory = TempDirectory::new();
    let chosen = write_pair(directory.path(), &server_pair(&ca("servers"), "one"));
    let named =
        ListenerCertificate::SelfSigned { names: vec!["weir.example".to_owned(), "192.0.2.1".to_owned()] };
    let anywhere: SocketAddr = "0.0.0.0:0".parse().unwrap();
    for (certificate, is_allowed) in [(chosen, true), (named, true), (ListenerCertificate::Loopback, false)] {
        let tls = ClientTls::new(certificate, None).unwrap();
        assert_eq!(ClientPort::bind(anywhere, tls.clone()).is_ok(), is_allowed, "{tls:?}");
        ClientPort::bind("127.0.0.1:0".parse().unwrap(), tls).unwrap();
    }
}

#[tokio::test]
async fn self_signed_certificate_covers_the_requested_names() {
    let names = vec!["weir.example".to_owned(), "192.0.2.1".to_owned()];
    let tls = ClientTls::new(ListenerCertificate::SelfSigned { names }, None).unwrap();
    let connector = connector(tls.ca_pem().unwrap(), None, &[&TLS13]);
    for (name, is_valid) in
        [("weir.example", true), ("192.0.2.1", true), ("localhost", true), ("192.0.2.2", false)]
    {
        let (near, far) = tokio::io::duplex(16 * 1024);
        let accept = TlsAcceptor::from(tls.config()).accept(far);
        let connect = connector.connect(ServerName::try_from(name).unwrap(), near);
        let (_, connected) = tokio::join!(accept, connect);
        assert_eq!(connected.is_ok(), is_valid, "{name}");
    }
}
