//! Relays that simulate a slow link or a network partition. A cut relay keeps and accepts connections but
//! forwards nothing.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt, ReadHalf, WriteHalf, split};
use tokio::sync::{Notify, watch};
use tokio::time::sleep;
use weir_daemon::{Lifecycle, Stream};

use crate::network::{connect, listen};

/// A group of relays that are cut together. Their tasks end with the lifecycle.
pub(crate) struct Relays {
    link: watch::Sender<Link>,
    is_refusing: Arc<AtomicBool>,
    closed: Arc<Notify>,
    lifecycle: Lifecycle,
}

#[derive(Clone, Copy, PartialEq)]
enum Link {
    Open,
    Slow { bytes_per_second: u32 },
    Cut,
}

impl Relays {
    pub(crate) fn new(lifecycle: Lifecycle) -> Self {
        Self {
            link: watch::Sender::new(Link::Open),
            is_refusing: Arc::default(),
            closed: Arc::default(),
            lifecycle,
        }
    }

    /// Starts a relay to `server` and returns its address.
    pub(crate) fn to(&self, server: SocketAddr) -> SocketAddr {
        let listener = listen();
        let address = listener.local_address();
        let (link, lifecycle) = (self.link.subscribe(), self.lifecycle.clone());
        let is_refusing = self.is_refusing.clone();
        let closed = self.closed.clone();
        self.lifecycle.spawn_until_shutdown("relay", async move {
            loop {
                let (near, _) = listener.accept().await;
                if is_refusing.load(Ordering::Relaxed) {
                    continue;
                }
                let Ok(far) = connect(server).await else { continue };
                let (near, far) = (split(near), split(far));
                for (from, to) in [(near.0, far.1), (far.0, near.1)] {
                    let closed = closed.clone().notified_owned();
                    let carried = carry(from, to, link.clone());
                    lifecycle.spawn_until_shutdown("relayed bytes", async move {
                        tokio::select! {
                            biased;
                            () = closed => {}
                            () = carried => {}
                        }
                    });
                }
            }
        });
        address
    }

    /// Stops forwarding.
    pub(crate) fn cut(&self) {
        self.link.send_replace(Link::Cut);
    }

    /// Closes the open connections.
    pub(crate) fn close_connections(&self) {
        self.closed.notify_waiters();
    }

    /// Closes each new connection at once, or stops doing so. Open connections go on.
    pub(crate) fn refuse_new(&self, is_refusing: bool) {
        self.is_refusing.store(is_refusing, Ordering::Relaxed);
    }

    /// Limits each direction of each connection.
    pub(crate) fn throttle(&self, bytes_per_second: u32) {
        self.link.send_replace(Link::Slow { bytes_per_second });
    }

    /// Resumes forwarding, starting with the buffered bytes.
    pub(crate) fn heal(&self) {
        self.link.send_replace(Link::Open);
    }
}

/// Forwards bytes in one direction until it closes.
async fn carry(mut from: ReadHalf<Stream>, mut to: WriteHalf<Stream>, mut link: watch::Receiver<Link>) {
    let mut buffer = vec![0; 16 << 10];
    loop {
        let read = from.read(&mut buffer).await.unwrap_or(0);
        let Ok(state) = link.wait_for(|link| *link != Link::Cut).await.map(|link| *link) else { return };
        if let Link::Slow { bytes_per_second } = state {
            sleep(Duration::from_secs(read as u64) / bytes_per_second).await;
        }
        if read == 0 || to.write_all(&buffer[..read]).await.is_err() {
            // It fails only for a connection that is gone already.
            let _ = to.shutdown().await;
            return;
        }
    }
}
