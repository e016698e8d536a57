//! Relays that simulate a network partition. A cut relay keeps and accepts connections but forwards
//! nothing.

use std::net::SocketAddr;

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::watch;
use weir_daemon::Lifecycle;
use weir_daemon::internal::Stream;

use crate::network::{connect, listen};

/// A group of relays that are cut together. Their tasks end with the lifecycle.
pub(crate) struct Relays {
    carries: watch::Sender<bool>,
    lifecycle: Lifecycle,
}

impl Relays {
    pub(crate) fn new(lifecycle: Lifecycle) -> Self {
        Self { carries: watch::Sender::new(true), lifecycle }
    }

    /// Starts a relay to `server` and returns its address.
    pub(crate) fn to(&self, server: SocketAddr) -> SocketAddr {
        let listener = listen();
        let address = listener.local_address();
        let (carries, lifecycle) = (self.carries.subscribe(), self.lifecycle.clone());
        self.lifecycle.spawn_until_shutdown("relay", async move {
            loop {
                let (near, _) = listener.accept_stream().await;
                let Ok(far) = connect(server).await else { continue };
                let (near, far) = (split(near), split(far));
                for (from, to) in [(near.0, far.1), (far.0, near.1)] {
                    lifecycle.spawn_until_shutdown("relayed bytes", carry(from, to, carries.clone()));
                }
            }
        });
        address
    }

    /// Stops forwarding.
    pub(crate) fn cut(&self) {
        self.carries.send_replace(false);
    }

    /// Resumes forwarding, starting with the buffered bytes.
    pub(crate) fn heal(&self) {
        self.carries.send_replace(true);
    }
}

/// Forwards bytes in one direction until it closes.
async fn carry(mut from: ReadHalf<Stream>, mut to: WriteHalf<Stream>, mut carries: watch::Receiver<bool>) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let read = from.read(&mut buffer).await.unwrap_or(0);
        if carries.wait_for(|carries| *carries).await.is_err() {
            return;
        }
        if read == 0 || to.write_all(&buffer[..read]).await.is_err() {
            // It fails only for a connection that is gone already.
            let _ = to.shutdown().await;
            return;
        }
    }
}
