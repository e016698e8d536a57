//! Generates a peer CA and certificates for trials and tests.
//!
//! Any certificate from the peer CA with a role's DNS name grants that role, so the CA must not be used to
//! sign anything else.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rcgen::{CertificateParams, ExtendedKeyUsagePurpose, Issuer, KeyPair, date_time_ymd};
use weir_core::Slot;
use weir_daemon::tls::{ca_params, generate_key, leaf_params};

use crate::caller::{PROXY_DNS_NAME, SHARD_DNS_NAME, shard_name};

/// The validity period of the CA and its certificates.
const VALIDITY: Duration = Duration::from_secs(366 * 24 * 60 * 60);

/// How far certificates are backdated, to tolerate clock skew.
const BACKDATE: Duration = Duration::from_secs(60 * 60);

/// The read permission of a file.
#[derive(Clone, Copy)]
enum Visibility {
    Public,
    Owner,
}

/// A peer CA with its signing key in memory.
pub(crate) struct PeerCa {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A peer's certificate and key, as PEM.
pub(crate) struct PeerIdentity {
    /// The certificate, signed directly by the CA.
    pub(crate) certificate_pem: String,
    /// The private key.
    pub(crate) key_pem: String,
}

/// An error generating or writing certificates.
#[derive(Debug, thiserror::Error)]
pub enum CertsError {
    /// Generating a key or certificate failed.
    #[error("cannot generate a certificate")]
    Make(#[from] rcgen::Error),
    /// The shard index or count is out of range.
    #[error("there is no shard {index} of {count}: weir supports 1 to {} shards", Slot::COUNT)]
    NoSuchShard {
        /// The requested shard index.
        index: usize,
        /// The requested number of shards.
        count: usize,
    },
    /// A file already exists. Files are never overwritten.
    #[error("{path:?} already exists and is not overwritten")]
    Exists {
        /// The file's path.
        path: PathBuf,
    },
    /// Creating the directory or writing a file failed.
    #[error("cannot write {path:?}")]
    Write {
        /// The path of the file or directory.
        path: PathBuf,
        /// The system's error.
        #[source]
        source: io::Error,
    },
}

impl PeerCa {
    /// Generates a new CA.
    pub(crate) fn generate() -> Result<Self, CertsError> {
        let key = generate_key()?;
        let mut params = ca_params("weir peer CA");
        limit_validity(&mut params);
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { pem, issuer: Issuer::new(params, key) })
    }

    /// The CA certificate, which all peers must trust.
    pub(crate) fn pem(&self) -> &str {
        &self.pem
    }

    /// Issues a certificate for a proxy.
    pub(crate) fn proxy(&self) -> Result<PeerIdentity, CertsError> {
        self.sign(&[PROXY_DNS_NAME])
    }

    /// Issues a certificate for the nodes of shard `index`, which is zero-based.
    pub(crate) fn shard(&self, index: usize, count: usize) -> Result<PeerIdentity, CertsError> {
        if index >= count || count > Slot::COUNT {
            return Err(CertsError::NoSuchShard { index, count });
        }
        self.sign(&[SHARD_DNS_NAME, &shard_name(index, count)])
    }

    /// Issues a certificate for arbitrary names. Peers reject it unless the names identify a role.
    pub(crate) fn sign(&self, names: &[&str]) -> Result<PeerIdentity, CertsError> {
        let key = generate_key()?;
        let usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        let mut params = leaf_params(names, usages)?;
        limit_validity(&mut params);
        let certificate_pem = params.signed_by(&key, &self.issuer)?.pem();
        Ok(PeerIdentity { certificate_pem, key_pem: key.serialize_pem() })
    }
}

impl PeerIdentity {
    /// Writes `NAME.crt` and `NAME.key` into `directory`. Fails if either exists.
    pub(crate) fn write(&self, directory: &Path, name: &str) -> Result<(), CertsError> {
        let path = |extension| directory.join(format!("{name}.{extension}"));
        write_new(path("key"), &self.key_pem, Visibility::Owner)?;
        write_new(path("crt"), &self.certificate_pem, Visibility::Public)
    }
}

/// Writes a new CA and certificates for a proxy and each shard into `directory`, creating it if necessary.
///
/// Keys are readable only by their owner. No file is overwritten, because an existing CA may have signed
/// certificates that are in use.
pub fn write_trial(directory: &Path, shards: usize) -> Result<(), CertsError> {
    if shards == 0 || shards > Slot::COUNT {
        return Err(CertsError::NoSuchShard { index: 0, count: shards });
    }
    fs::create_dir_all(directory)
        .map_err(|source| CertsError::Write { path: directory.to_owned(), source })?;
    let ca = PeerCa::generate()?;
    write_new(directory.join("ca.key"), &ca.issuer.key().serialize_pem(), Visibility::Owner)?;
    write_new(directory.join("ca.crt"), ca.pem(), Visibility::Public)?;
    ca.proxy()?.write(directory, "proxy")?;
    for index in 0..shards {
        ca.shard(index, shards)?.write(directory, &format!("shard-{index}"))?;
    }
    Ok(())
}

fn write_new(path: PathBuf, text: &str, visibility: Visibility) -> Result<(), CertsError> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true);
    #[cfg(unix)]
    {
        use std::os::unix::fs::OpenOptionsExt;
        options.mode(match visibility {
            Visibility::Public => 0o644,
            Visibility::Owner => 0o600,
        });
    }
    match options.open(&path).and_then(|mut file| file.write_all(text.as_bytes())) {
        Ok(()) => Ok(()),
        Err(source) if source.kind() == io::ErrorKind::AlreadyExists => Err(CertsError::Exists { path }),
        Err(source) => Err(CertsError::Write { path, source }),
    }
}

/// Sets the validity period from the current time. A clock before 1970 is treated as 1970.
fn limit_validity(params: &mut CertificateParams) {
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    let epoch = date_time_ymd(1970, 1, 1);
    params.not_before = epoch + now.saturating_sub(BACKDATE);
    params.not_after = epoch + now + VALIDITY;
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rustls_pki_types::CertificateDer;
    use rustls_pki_types::pem::PemObject;

    use super::*;
    use crate::Caller;
    use crate::tests::TempDirectory;

    #[test]
    fn issued_certificates_have_the_requested_role() {
        let ca = PeerCa::generate().unwrap();
        let role = |identity: PeerIdentity| {
            let leaf = CertificateDer::from_pem_slice(identity.certificate_pem.as_bytes()).unwrap();
            Caller::from_chain(&[leaf])
        };
        assert_eq!(role(ca.proxy().unwrap()).unwrap(), Caller::Proxy);
        assert_eq!(role(ca.shard(2, 4).unwrap()).unwrap(), Caller::Shard { index: 2, count: 4 });
        for (index, count) in [(0, 0), (4, 4), (0, 257)] {
            assert!(matches!(ca.shard(index, count), Err(CertsError::NoSuchShard { .. })), "{index}/{count}");
        }
    }

    #[test]
    fn generated_keys_are_on_p256() {
        let ca = PeerCa::generate().unwrap();
        let leaf = KeyPair::from_pem(&ca.proxy().unwrap().key_pem).unwrap();
        for key in [ca.issuer.key(), &leaf] {
            assert_eq!(key.algorithm(), &rcgen::PKCS_ECDSA_P256_SHA256);
        }
    }

    #[test]
    fn trial_files_have_private_keys_and_are_never_overwritten() {
        let directory = TempDirectory::new();
        let inner = directory.path().join("made");
        write_trial(&inner, 2).unwrap();
        let files = || {
            let entries = fs::read_dir(&inner).unwrap().map(|entry| entry.unwrap().path());
            entries.map(|path| (path.clone(), fs::read(path).unwrap())).collect::<BTreeSet<_>>()
        };
        let written = files();
        let names: Vec<_> =
            written.iter().map(|(path, _)| path.file_name().unwrap().to_str().unwrap()).collect();
        let expected = [
            "ca.crt",
            "ca.key",
            "proxy.crt",
            "proxy.key",
            "shard-0.crt",
            "shard-0.key",
            "shard-1.crt",
            "shard-1.key",
        ];
        assert_eq!(names, expected);
        #[cfg(unix)]
        for (path, _) in &written {
            use std::os::unix::fs::PermissionsExt;
            let mode = fs::metadata(path).unwrap().permissions().mode() & 0o777;
            let is_key = path.extension().is_some_and(|extension| extension == "key");
            assert!(!is_key || mode == 0o600, "{path:?} has mode {mode:o}");
        }

        let error = write_trial(&inner, 2).unwrap_err();
        assert!(
            error.to_string().contains("ca.key") && error.to_string().contains("not overwritten"),
            "{error}"
        );
        assert_eq!(files(), written, "the files are unchanged");
        assert!(matches!(
            write_trial(&directory.path().join("none"), 0),
            Err(CertsError::NoSuchShard { .. })
        ));
    }
}
