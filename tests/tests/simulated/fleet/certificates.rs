//! The peer certificates of a fleet that uses mutual TLS.

use std::path::PathBuf;

use weir_peer::{PeerFiles, PeerTls, certs};

/// The directory of the certificates, which is removed on drop. `None` without TLS.
pub(super) struct Certificates(Option<PathBuf>);

impl Certificates {
    pub(super) fn new(shards: usize, has_tls: bool) -> Self {
        Self(has_tls.then(|| {
            let directory = std::env::temp_dir().join(format!("weir-peers-{:016x}", rand::random::<u64>()));
            certs::write_trial(&directory, shards).unwrap();
            directory
        }))
    }

    pub(super) fn of_shard(&self, shard: usize) -> Option<PeerTls> {
        self.load(&format!("shard-{shard}"))
    }

    pub(super) fn of_proxy(&self) -> Option<PeerTls> {
        self.load("proxy")
    }

    fn load(&self, name: &str) -> Option<PeerTls> {
        let directory = self.0.as_ref()?;
        let files = PeerFiles {
            ca: directory.join("ca.crt"),
            certificate: directory.join(format!("{name}.crt")),
            key: directory.join(format!("{name}.key")),
        };
        Some(PeerTls::from_files(files).unwrap())
    }
}

impl Drop for Certificates {
    fn drop(&mut self) {
        if let Some(directory) = &self.0 {
            drop(std::fs::remove_dir_all(directory));
        }
    }
}
