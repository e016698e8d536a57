//! The peer certificates of a fleet that uses mutual TLS.

use std::path::PathBuf;

use weir_peer::{PeerFiles, PeerTls, certs};

/// The role in the certificate with which local replicas connect.
#[derive(Clone, Copy)]
pub(crate) enum ReplicaRole {
    Proxy,
    /// Nodes deny this role a subscription to all slots, with the status that earlier releases give a proxy.
    Shard,
}

/// The directory of the certificates, which is removed on drop, and the replicas' role. `None` without TLS.
pub(super) struct Certificates(Option<(PathBuf, ReplicaRole)>);

impl Certificates {
    pub(super) fn new(shards: usize, role: Option<ReplicaRole>) -> Self {
        Self(role.map(|role| {
            let directory = std::env::temp_dir().join(format!("weir-peers-{:016x}", rand::random::<u64>()));
            certs::write_trial(&directory, shards).unwrap();
            (directory, role)
        }))
    }

    pub(super) fn of_shard(&self, shard: usize) -> Option<PeerTls> {
        self.load(&format!("shard-{shard}"))
    }

    pub(super) fn of_proxy(&self) -> Option<PeerTls> {
        self.load("proxy")
    }

    pub(super) fn of_replicas(&self) -> Option<PeerTls> {
        match self.0.as_ref()?.1 {
            ReplicaRole::Proxy => self.of_proxy(),
            ReplicaRole::Shard => self.of_shard(0),
        }
    }

    fn load(&self, name: &str) -> Option<PeerTls> {
        let (directory, _) = self.0.as_ref()?;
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
        if let Some((directory, _)) = &self.0 {
            drop(std::fs::remove_dir_all(directory));
        }
    }
}
