//! Generates the key files for one weir process, and the strings that would reveal a leaked key.

use std::path::{Path, PathBuf};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
};
use serde_json::{Value, json};

type Ca = CertifiedIssuer<'static, KeyPair>;

/// Certificates with their keys: the listener's, the front proxy's, and one of a client called `reader`.
pub(super) struct Keys {
    directory: PathBuf,
    /// The front proxy's certificate in DER.
    pub(super) front: Vec<u8>,
    /// Key fragments that must not appear in any output.
    pub(super) canaries: Vec<String>,
}

impl Keys {
    pub(super) fn new(directory: &Path) -> Self {
        let mut keys = Self { directory: directory.to_owned(), front: Vec::new(), canaries: Vec::new() };
        keys.pair("listener", ExtendedKeyUsagePurpose::ServerAuth);
        keys.pair("reader", ExtendedKeyUsagePurpose::ClientAuth);
        keys.front = keys.pair("front", ExtendedKeyUsagePurpose::ClientAuth);
        keys
    }

    /// Path of a key pair's CA.
    pub(super) fn ca(&self, name: &str) -> PathBuf {
        self.file(name, "ca")
    }

    /// The command-line options that pass these files to weir.
    pub(super) fn arguments(&self) -> Vec<String> {
        let file = |option: &str, name, end| format!("--{option}={}", self.file(name, end).display());
        vec![
            file("tls-cert-file", "listener", "crt"),
            file("tls-private-key-file", "listener", "key"),
            file("client-ca-file", "reader", "ca"),
            file("proxy-client-cert-file", "front", "crt"),
            file("proxy-client-key-file", "front", "key"),
        ]
    }

    /// The kubeconfig `user` entry for the client certificate.
    pub(super) fn reader(&self) -> Value {
        json!({"client-certificate": self.file("reader", "crt"), "client-key": self.file("reader", "key")})
    }

    fn file(&self, name: &str, end: &str) -> PathBuf {
        self.directory.join(format!("{name}.{end}"))
    }

    /// Writes a certificate, its key and its own CA. Returns the certificate in DER.
    fn pair(&mut self, name: &str, usage: ExtendedKeyUsagePurpose) -> Vec<u8> {
        let (ca, key) = (authority(), KeyPair::generate().unwrap());
        let mut params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        params.extended_key_usages = vec![usage];
        let certificate = params.signed_by(&key, &ca).unwrap();
        let pem = key.serialize_pem();
        for (end, text) in [("ca", ca.pem()), ("crt", certificate.pem()), ("key", pem.clone())] {
            std::fs::write(self.file(name, end), text).unwrap();
        }
        self.canaries.extend(key_fragments(&key.serialize_der(), &pem));
        certificate.der().to_vec()
    }
}

fn authority() -> Ca {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

/// Fragments of a key as they could be logged: a PEM line, a `Debug` byte list and hex digits.
fn key_fragments(der: &[u8], pem: &str) -> Vec<String> {
    // Skip the prefix that all keys of this type share.
    let secret = &der[36..52];
    let debug = format!("{secret:?}");
    let digits: String = secret.iter().map(|byte| format!("{byte:02x}")).collect();
    let line = pem.lines().nth(2).expect("a key takes three lines").to_owned();
    vec![line, debug.trim_matches(['[', ']']).to_owned(), digits]
}
