//! The addresses and listeners of a network in memory.

use std::cell::RefCell;
use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio::time::sleep;

use super::pipe::MemoryStream;

thread_local! {
    static CURRENT: RefCell<Weak<MemoryNetwork>> = const { RefCell::new(Weak::new()) };
}

/// The connections that wait for a listener. Further ones wait in the dialer.
const BACKLOG: usize = 1_024;
/// The first port that the network assigns.
const FIRST_PORT: u16 = 1_024;

/// A network that replaces TCP on one thread, for as long as it lives.
#[derive(Debug)]
pub struct MemoryNetwork {
    delay: Duration,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    /// An entry whose listener is gone counts as absent.
    listeners: HashMap<SocketAddr, mpsc::Sender<Accepted>>,
    next_port: u16,
}

type Accepted = (MemoryStream, SocketAddr);

/// A bound address of a [`MemoryNetwork`].
#[derive(Debug)]
pub(crate) struct MemoryListener(Mutex<mpsc::Receiver<Accepted>>);

/// This thread's network, if it has one.
pub(crate) fn current() -> Option<Arc<MemoryNetwork>> {
    CURRENT.with_borrow(Weak::upgrade)
}

/// Connects in this thread's network. The type is erased, or checking that a caller's future is `Send` could exceed the
/// compiler's recursion limit.
pub(super) fn connect(address: SocketAddr) -> BoxFuture<'static, io::Result<MemoryStream>> {
    Box::pin(async move { current().ok_or(io::ErrorKind::NetworkDown)?.connect(address).await })
}

impl MemoryNetwork {
    /// Returns this thread's network, or gives it a new one whose bytes take `delay` in each direction.
    pub fn of_this_thread(delay: Duration) -> Arc<Self> {
        current().unwrap_or_else(|| {
            let state = Mutex::new(State { listeners: HashMap::new(), next_port: FIRST_PORT });
            let network = Arc::new(Self { delay, state });
            CURRENT.set(Arc::downgrade(&network));
            network
        })
    }

    /// Binds an address, and returns it with its port.
    pub(crate) fn bind(&self, mut address: SocketAddr) -> io::Result<(MemoryListener, SocketAddr)> {
        let mut state = self.state.lock();
        if address.port() == 0 {
            address.set_port(state.next_port);
            state.next_port = state.next_port.checked_add(1).ok_or(io::ErrorKind::AddrNotAvailable)?;
        }
        if state.listeners.get(&address).is_some_and(|listener| !listener.is_closed()) {
            return Err(io::ErrorKind::AddrInUse.into());
        }
        let (sender, receiver) = mpsc::channel(BACKLOG);
        state.listeners.insert(address, sender);
        Ok((MemoryListener(receiver.into()), address))
    }

    /// Connects in one round trip. As with a kernel, the listener need not have accepted by then.
    async fn connect(&self, address: SocketAddr) -> io::Result<MemoryStream> {
        sleep(2 * self.delay).await;
        let listener = self.state.lock().listeners.get(&address).cloned();
        let listener = listener.ok_or(io::ErrorKind::ConnectionRefused)?;
        let [near, far] = MemoryStream::pair(self.delay);
        let source = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        listener.send((far, source)).await.map_err(|_| io::ErrorKind::ConnectionRefused)?;
        Ok(near)
    }
}

impl MemoryListener {
    /// Accepts the next connection. Cancel safe.
    pub(crate) async fn accept(&self) -> Accepted {
        match std::future::poll_fn(|context| self.0.lock().poll_recv(context)).await {
            Some(accepted) => accepted,
            // The network is gone, so nobody can connect.
            None => std::future::pending().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::network::Stream;
    use crate::{Listener, SocketOptions};

    #[tokio::test(start_paused = true)]
    async fn an_address_accepts_connections_only_while_it_is_bound() {
        let network = MemoryNetwork::of_this_thread(Duration::from_millis(1));
        let bind = |address| Listener::bind(address, SocketOptions::default());
        let listener = bind((Ipv4Addr::LOCALHOST, 0).into()).unwrap();
        let address = listener.local_address();
        let connect = || Stream::connect(address, |_| Ok(()));
        assert!(matches!(connect().await, Ok(Stream::Memory(_))));
        assert!(matches!(listener.accept().await.0, Stream::Memory(_)));
        assert!(bind(address).is_err());
        drop(listener);
        assert_eq!(connect().await.unwrap_err().kind(), io::ErrorKind::ConnectionRefused);
        assert!(bind(address).is_ok());
        drop(network);
        assert!(current().is_none());
    }
}
