//! Tells the readers of a mirror apart.

use std::hash::{BuildHasher, RandomState};
use std::sync::LazyLock;
use std::time::Duration;

use weir_core::MirrorId;

use super::RequestContext;
use crate::flow_control::identity_of;
use crate::passthrough::PeerAddress;
use crate::readers::{Read, Readers};

/// The longest duration of a watch without `timeoutSeconds`.
const DEFAULT_WATCH_SECONDS: u32 = 3_600;
const MAX_WATCH_SECONDS: u32 = 24 * 3_600;

pub(super) static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

impl RequestContext<'_> {
    /// A credential at an address. A connection would not do: a script opens one for each request.
    pub(super) fn member(&self) -> u64 {
        let address = self.parts.extensions.get().map(|PeerAddress(address)| address);
        HASHER.hash_one((identity_of(self.parts).credential, address))
    }

    /// Counts the read towards the demand for its mirror. A client's watches count apart if they select other objects.
    pub(super) fn record_reader(&self, readers: &Readers, id: &MirrorId) {
        let request = self.request;
        if !request.is_watch() {
            return readers.record(id, self.member(), Read::List);
        }
        let seconds = request.query.get("timeoutSeconds").and_then(|text| text.parse::<u32>().ok());
        let seconds = seconds.filter(|seconds| *seconds > 0).unwrap_or(DEFAULT_WATCH_SECONDS);
        let timeout = Duration::from_secs(seconds.min(MAX_WATCH_SECONDS).into());
        let selectors = ["fieldSelector", "labelSelector"].map(|name| request.query.get(name));
        let reader = HASHER.hash_one((self.member(), &request.info.path, selectors));
        readers.record(id, reader, Read::Watch { timeout, has_shard_selector: request.has_shard_selector() });
    }
}
