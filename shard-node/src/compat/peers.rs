//! The methods of release 0.1 on the view of the other nodes.

use tonic::transport::Channel;
use weir_core::{History, MirrorId, ResourceVersion};
use weir_daemon::members::NodeAddress;
use weir_daemon::peer::DialError;
use weir_proto::wire::shard_client::ShardClient;

use crate::peers::PeerNodes;

impl PeerNodes {
    #[doc(hidden)]
    pub fn own(&self) -> &NodeAddress {
        self.own_address()
    }

    #[doc(hidden)]
    pub fn order(&self, mirror: &MirrorId) -> Vec<NodeAddress> {
        self.feed_order(mirror)
    }

    #[doc(hidden)]
    pub async fn known(&self) {
        self.wait_for_members().await;
    }

    #[doc(hidden)]
    pub fn newest(&self, mirror: &MirrorId) -> Option<(History, ResourceVersion)> {
        self.newest_position(mirror)
    }

    #[doc(hidden)]
    pub async fn shard(&self, address: &NodeAddress) -> Result<ShardClient<Channel>, DialError> {
        self.shard_client(address).await
    }
}
