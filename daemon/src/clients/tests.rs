//! Tests serving certificate reloads and client certificate authentication, with real handshakes over an
//! in-memory pipe.

use std::{
    fs,
    path::{Path, PathBuf},
    time::{Duration, SystemTime},
};

use base64::{Engine, engine::general_purpose::STANDARD};
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, CustomExtension, DnType, ExtendedKeyUsagePurpose,
    IsCa, KeyPair, date_time_ymd,
};
use rustls::{
    ClientConfig, HandshakeKind, ProtocolVersion, RootCertStore, SupportedProtocolVersion,
    version::{TLS12, TLS13},
};
use rustls_pki_types::{PrivateKeyDer, ServerName, pem::PemObject};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, DuplexStream};
use tokio_rustls::{TlsAcceptor, TlsConnector, client, server};

use super::*;
use crate::tls::{ca_params, chain::Chain};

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

fn chain_of(pem: &str) -> Vec<CertificateDer<'static>> {
    CertificateDer::pem_slice_iter(pem.as_bytes()).map(Result::unwrap).collect()
}

fn pem_of(der: &[u8]) -> String {
    format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", STANDARD.encode(der))
}

/// The first certificate of `pem` as X.509 version 1, signed by `issuer`.
fn version_1(pem: &str, issuer: &KeyPair) -> String {
    pem_of(&Certificate::parse(&chain_of(pem)[0]).unwrap().to_version_1(issuer))
}

/// Issues an X.509 version 1 certificate.
fn signed_version_1(ca: &Ca, params: &CertificateParams) -> PemPair {
    let pair = signed(ca, params);
    PemPair { certificate: version_1(&pair.certificate, ca.key()), ..pair }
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
            let chain = chain_of(certificate);
            let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).unwrap();
            // Ignore the server's CA hints, so that the client can present an untrusted certificate.
            let key = CertifiedKey::new(chain, provider().key_provider.load_private_key(key).unwrap());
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
    let directory = TempDir::new().unwrap();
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
    let directory = TempDir::new().unwrap();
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
    let directory = TempDir::new().unwrap();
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
    let directory = TempDir::new().unwrap();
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
async fn an_open_connection_has_an_identity_only_while_its_whole_chain_is_valid() {
    let start = SystemTime::from(date_time_ymd(2020, 1, 1));
    let expiry = SystemTime::from(date_time_ymd(2021, 1, 1));
    let second = Duration::from_secs(1);
    for expiring in 0..3 {
        let mut chain =
            [ca_params("root"), ca_params("middle"), params("bob", ExtendedKeyUsagePurpose::ClientAuth)];
        chain.iter_mut().for_each(|certificate| certificate.not_before = start.into());
        chain[expiring].not_after = expiry.into();
        let [mut root, middle, bob] = chain;
        root.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
        let middle = CertifiedIssuer::signed_by(middle, KeyPair::generate().unwrap(), &root).unwrap();
        let mut pair = signed(&middle, &bob);
        pair.certificate += &middle.pem();
        let directory = TempDir::new().unwrap();
        let file = write_ca(directory.path(), &root.pem());
        let tls = ClientTls::new(ListenerCertificate::Loopback, Some(file)).unwrap();
        let open = presented(&tls, &connector(tls.ca_pem().unwrap(), Some(&pair), &[&TLS13])).await.unwrap();
        // The clock is set back twice, once after a rejection and once after a success.
        let times = [start, expiry, expiry + second, start, start - second];
        let is_verified = times.map(|now| open.verify_at(now) != ChainVerification::Unknown);
        assert_eq!(is_verified, [true, true, false, true, false], "certificate {expiring} expires first");
    }
}

#[tokio::test]
async fn default_certificate_restricts_the_listener_to_loopback() {
    let directory = TempDir::new().unwrap();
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

#[tokio::test]
async fn version_1_and_ca_certificates_authenticate_the_holder_of_their_key_only() {
    let directory = TempDir::new().unwrap();
    let trusted = ca("clients");
    let file = write_ca(directory.path(), &version_1(&trusted.pem(), trusted.key()));
    let tls = ClientTls::new(ListenerCertificate::Loopback, Some(file)).unwrap();
    let mut bob = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
    let old = signed_version_1(&trusted, &bob);
    bob.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    for pair in [old, signed(&trusted, &bob)] {
        for version in [&TLS12, &TLS13] {
            let with = |own: &PemPair| connector(tls.ca_pem().unwrap(), Some(own), &[version]);
            let result = presented(&tls, &with(&pair)).await.unwrap().verify();
            let ChainVerification::Verified(certificate) = result else { panic!("{result:?}") };
            assert_eq!(certificate.subject.values(CN).collect::<Vec<_>>(), ["bob"]);
            assert_eq!(certificate.subject.values(O).collect::<Vec<_>>(), ["devs", "ops"]);

            let key = KeyPair::generate().unwrap().serialize_pem();
            let without_key = PemPair { certificate: pair.certificate.clone(), key };
            assert!(handshake(&tls, &with(&without_key)).await.is_err());
        }
    }
}

/// The reason why the chain in `pem` is rejected.
fn rejection(ca: &Ca, pem: &str) -> Option<String> {
    let verifier = CaVerifier::from_pem(Path::new("ca"), ca.pem().as_bytes()).unwrap();
    let chain = chain_of(pem);
    verifier
        .verify(Chain { leaf: &chain[0], intermediates: &chain[1..] }, SystemTime::now())
        .err()
        .map(|error| error.to_string())
}

#[test]
fn an_invalid_version_1_or_ca_certificate_is_rejected_with_the_reason() {
    let trusted = ca("clients");
    let bob = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
    let mut expired = bob.clone();
    expired.not_after = date_time_ymd(2020, 1, 1);
    let mut early = bob.clone();
    early.not_before = date_time_ymd(4000, 1, 1);
    let mut server_ca = params("bob", ExtendedKeyUsagePurpose::ServerAuth);
    server_ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let mut renamed = chain_of(&signed_version_1(&trusted, &bob).certificate)[0].to_vec();
    let name = renamed.windows(5).position(|bytes| bytes == b"\x0c\x03bob").unwrap();
    renamed[name + 2] = b'r';
    for (pem, reason) in [
        (signed_version_1(&ca("strangers"), &bob).certificate, "its issuer is not in --client-ca-file"),
        (signed_version_1(&ca("clients"), &bob).certificate, "its signature is not that of the CA"),
        (pem_of(&renamed), "its signature is not that of the CA"),
        (signed_version_1(&trusted, &expired).certificate, "it expired at 2020-01-01T00:00:00Z"),
        (signed_version_1(&trusted, &early).certificate, "it is not valid before 4000-01-01T00:00:00Z"),
        (signed(&trusted, &server_ca).certificate, "lacks clientAuth"),
    ] {
        let found = rejection(&trusted, &pem).unwrap_or_default();
        assert!(found.contains(reason), "{reason} in {found:?}");
    }
}

#[test]
fn a_version_1_certificate_may_have_an_intermediate_but_cannot_be_one() {
    let mut root = ca_params("root");
    root.is_ca = IsCa::Ca(BasicConstraints::Constrained(1));
    let root = CertifiedIssuer::self_signed(root, KeyPair::generate().unwrap()).unwrap();
    let middle =
        CertifiedIssuer::signed_by(ca_params("middle"), KeyPair::generate().unwrap(), &root).unwrap();
    let bob = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
    for leaf in [signed_version_1(&middle, &bob).certificate, signed(&middle, &bob).certificate] {
        assert_eq!(rejection(&root, &format!("{leaf}{}", middle.pem())), None);
        assert!(rejection(&root, &leaf).is_some());
        assert!(rejection(&root, &format!("{leaf}{}", version_1(&middle.pem(), root.key()))).is_some());
    }
}

#[tokio::test]
async fn an_unknown_critical_extension_does_not_fail_the_handshake() {
    let directory = TempDir::new().unwrap();
    let trusted = ca("clients");
    let file = write_ca(directory.path(), &trusted.pem());
    let tls = ClientTls::new(ListenerCertificate::Loopback, Some(file)).unwrap();
    let mut extension = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    extension.set_criticality(true);
    let mut bob = params("bob", ExtendedKeyUsagePurpose::ClientAuth);
    bob.custom_extensions.push(extension);
    let connector = connector(tls.ca_pem().unwrap(), Some(&signed(&trusted, &bob)), &[&TLS13]);
    assert_eq!(presented(&tls, &connector).await.unwrap().verify(), ChainVerification::Unknown);
}

#[test]
fn a_version_1_serving_certificate_is_loaded_with_its_own_key_only() {
    let directory = TempDir::new().unwrap();
    let pair = signed_version_1(&ca("servers"), &params("weir", ExtendedKeyUsagePurpose::ServerAuth));
    ClientTls::new(write_pair(directory.path(), &pair), None).unwrap();
    let other = PemPair { key: KeyPair::generate().unwrap().serialize_pem(), ..pair };
    let error = ClientTls::new(write_pair(directory.path(), &other), None).unwrap_err();
    assert!(error.to_string().contains("do not match"), "{error}");
}
