//! The two kinds of scenarios, which the test's runtime tells apart.
//!
//! * `#[tokio::test(start_paused = true)]` runs in simulated time, on one thread and a network in memory. The clock
//!   advances only while every task waits, so computing takes no time and the machine's load changes nothing.
//! * `#[tokio::test(flavor = "multi_thread")]` runs in real time over loopback. It is for races, which one thread
//!   hides, and for the kernel's behavior. It must not depend on how long anything takes.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::time::{Instant, Timeout, sleep};
use weir_daemon::{Listener, MemoryNetwork, SocketOptions, Stream, is_simulated};

/// The time that bytes take in each direction. Without one, no write could overlap a read, and a loop of requests
/// would stop the clock.
const DELAY: Duration = Duration::from_millis(1);

/// How much longer a test waits in real time before it reports a hang.
const REAL_TIME_FACTOR: u32 = 10;

/// Gives a test in simulated time its network, which lasts as long as its runtime.
#[expect(clippy::disallowed_methods, reason = "the network outlives the worlds and their lifecycles")]
pub(crate) fn prepare() {
    if Handle::current().runtime_flavor() == RuntimeFlavor::CurrentThread {
        let network = MemoryNetwork::of_this_thread(DELAY);
        tokio::spawn(async move {
            let _network = network;
            std::future::pending::<()>().await;
        });
    }
}

/// Listens on a free port.
pub(crate) fn listen() -> Listener {
    prepare();
    let options =
        SocketOptions { send_buffer: 0, unacknowledged: Duration::ZERO, ..SocketOptions::default() };
    Listener::bind((Ipv4Addr::LOCALHOST, 0).into(), options).unwrap()
}

pub(crate) async fn connect(address: SocketAddr) -> std::io::Result<Stream> {
    Stream::connect(address, |socket| socket.set_nodelay(true)).await
}

/// The time after which a wait of at most `limit` counts as a hang.
pub(crate) fn patience(limit: Duration) -> Duration {
    if is_simulated() { limit } else { REAL_TIME_FACTOR * limit }
}

/// Like tokio's `timeout`, with [`patience`].
pub(crate) fn timeout<F: Future>(limit: Duration, future: F) -> Timeout<F> {
    tokio::time::timeout(patience(limit), future)
}

/// The pauses between the checks of a condition. They grow, because each check costs real time.
pub(crate) struct Polls(Instant);

impl Polls {
    pub(crate) fn start() -> Self {
        Self(Instant::now())
    }

    /// Waits for a twentieth of the time since the start, but from 2 ms to 100 ms.
    pub(crate) async fn pause(&self) {
        sleep((self.0.elapsed() / 20).clamp(Duration::from_millis(2), Duration::from_millis(100))).await;
    }
}
