//! The names and signatures of earlier releases.

use std::panic::{RefUnwindSafe, UnwindSafe};
use std::path::Path;

use tokio_util::sync::CancellationToken;
use tonic::transport::Channel;

use crate::admin::Admin;
use crate::clients::{ChainVerification, ClientTls, PresentedChain};
use crate::peer::{DialError, Dialer, PeerServer, PeerTls};
use crate::reload::{FileContents, ReloadMetrics, Reloadable};
use crate::tls::{ServerTls, TlsError};
use crate::{Lifecycle, Readiness};

#[doc(hidden)]
pub mod followed {
    pub use crate::reload::{
        FileContents as Contents, FileSet as Files, ReloadMetrics as Reloads, Reloadable as Followed,
    };
}

impl Admin {
    #[doc(hidden)]
    pub async fn end(self) {
        self.shutdown().await;
    }
}

impl ClientTls {
    #[doc(hidden)]
    pub fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) {
        self.spawn_reloader(lifecycle, metrics);
    }

    #[doc(hidden)]
    pub fn asks(&self) -> bool {
        self.requests_client_certificates()
    }
}

impl Dialer {
    #[doc(hidden)]
    pub async fn connect_noticing(
        &self,
        address: &str,
        lost: CancellationToken,
    ) -> Result<Channel, DialError> {
        self.connect_and_notify(address, lost).await
    }
}

impl FileContents {
    #[doc(hidden)]
    pub fn of(&self, path: &Path) -> &[u8] {
        self.get(path)
    }
}

impl PeerTls {
    #[doc(hidden)]
    pub fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) {
        self.spawn_reloader(lifecycle, metrics);
    }
}

impl PresentedChain {
    #[doc(hidden)]
    pub fn holder(&self) -> ChainVerification {
        self.verify()
    }
}

impl Readiness {
    #[doc(hidden)]
    pub fn why_not(&self) -> Vec<String> {
        self.failing_checks()
    }
}

impl<T, E> Reloadable<T, E>
where
    T: Send + Sync + 'static,
    E: std::error::Error + From<TlsError> + 'static,
{
    #[doc(hidden)]
    pub fn follow(&self, lifecycle: &Lifecycle, metrics: &ReloadMetrics) {
        self.spawn_reloader(lifecycle, metrics);
    }
}

impl ServerTls {
    #[doc(hidden)]
    pub fn self_made() -> Result<Self, TlsError> {
        Self::self_signed()
    }
}

// The released type had these auto traits, which its boxed liveness service would take away.
impl<F: RefUnwindSafe, S: RefUnwindSafe> UnwindSafe for PeerServer<F, S> {}
impl<F: RefUnwindSafe, S: RefUnwindSafe> RefUnwindSafe for PeerServer<F, S> {}
