//! The method names of release 0.1 in `peers`.

use weir_core::MirrorId;

use crate::peers::Peers;
use crate::peers::peer::Peer;

impl Peers {
    #[doc(hidden)]
    pub fn holes(&self) -> Vec<usize> {
        self.unavailable_shards()
    }
}

impl Peer {
    #[doc(hidden)]
    pub fn beats(&self) -> u64 {
        self.messages_received()
    }

    #[doc(hidden)]
    pub fn forget(&self, id: &MirrorId) {
        self.detach(id);
    }
}
