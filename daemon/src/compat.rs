//! The released names of renamed items. Nothing else in the workspace may use them.

#![expect(missing_docs, reason = "the items are documented under their current names")]

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

use rustls::sign::CertifiedKey;
use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;
use weir_core::internal::{renamed_items, renamed_methods};

use crate::admin::Admin;
use crate::clients::{ChainVerification, ClientTls, PresentedChain};
use crate::peer::{DialError, Dialer, PeerServer, PeerTls};
use crate::reload::{FileContents, ReloadMetrics, Reloadable};
use crate::tls::{ServerTls, TlsError, parse_key_pair};
use crate::{Lifecycle, Readiness};

renamed_items! {
    pub(crate) mod clients in crate::clients {
        type Presented = PresentedChain;
        use ChainVerification as Holder;
    }
    pub(crate) mod members in crate {
        use compat::most_peers_responded;
        use compat::most_peers_responded as others_went_on;
        use members::NodeListError as Fault;
    }
    pub mod followed in crate::reload {
        type Contents = FileContents;
        type Files = FileSet;
        type Reloads = ReloadMetrics;
        use Reloadable as Followed;
    }
}

renamed_methods! {
    impl Admin { async fn end(self) = shutdown; }
    impl ClientTls {
        fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) = spawn_reloader;
        fn asks(&self) -> bool = requests_client_certificates;
    }
    impl Dialer {
        async fn connect_noticing(&self, address: &str, lost: CancellationToken)
            -> Result<Channel, DialError> = connect_and_notify;
    }
    impl FileContents { fn of(&self, path: &Path) -> &[u8] = get; }
    impl PeerTls { fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) = spawn_reloader; }
    impl PresentedChain { fn holder(&self) -> ChainVerification = verify; }
    impl Readiness { fn why_not(&self) -> Vec<String> = failing_checks; }
    impl ServerTls { fn self_made() -> Result<Self, TlsError> = self_signed; }
}

#[doc(hidden)]
impl<T, E> Reloadable<T, E>
where
    T: Send + Sync + 'static,
    E: std::error::Error + From<TlsError> + 'static,
{
    #[deprecated = "use `spawn_reloader`"]
    pub fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) {
        self.spawn_reloader(lifecycle, metrics);
    }
}

/// Whether at least three quarters of the `others`, and at least one, responded. weir does not use it.
pub fn most_peers_responded(responded: usize, others: usize) -> bool {
    responded > 0 && responded * 4 >= others * 3
}

// The released type had these auto traits, which its boxed liveness service would take away.
impl<F: RefUnwindSafe, S: RefUnwindSafe> UnwindSafe for PeerServer<F, S> {}
impl<F: RefUnwindSafe, S: RefUnwindSafe> RefUnwindSafe for PeerServer<F, S> {}

pub(crate) mod tls {
    use super::{CertifiedKey, Path, TlsError, parse_key_pair};

    #[doc(hidden)]
    #[deprecated = "use `parse_key_pair`"]
    pub fn certified_key(chain: (&Path, &[u8]), key: (&Path, &[u8])) -> Result<CertifiedKey, TlsError> {
        parse_key_pair(chain.0, chain.1, key.0, key.1)
    }
}
