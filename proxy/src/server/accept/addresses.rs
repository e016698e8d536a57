//! The per-address connection limit, which keeps an unauthenticated client from taking all connections.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The /64 mask for IPv6 addresses: a client usually controls the whole prefix.
const NETWORK: u128 = !0 << 64;
/// The minimum interval between warnings about this limit.
const SAY_EVERY: Duration = Duration::from_secs(60);

/// Connection counts by source address.
#[derive(Debug)]
pub(super) struct Addresses {
    most: Option<usize>,
    state: Mutex<State>,
}

/// Holds at most one entry per connection.
#[derive(Debug, Default)]
struct State {
    held: HashMap<IpAddr, usize>,
    said: Option<Instant>,
}

/// A per-address permit, released on drop.
#[derive(Debug)]
pub(super) struct Held {
    addresses: Arc<Addresses>,
    address: IpAddr,
}

/// The address is at its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TooMany {
    /// Whether the caller should log a warning.
    pub(super) is_said: bool,
}

// === impl Addresses ===

impl Addresses {
    /// Creates a limiter for `most` connections per address. `None` is unlimited.
    pub(super) fn new(most: Option<usize>) -> Arc<Self> {
        Arc::new(Self { most, state: Mutex::default() })
    }

    /// Acquires a permit for a connection from `from`.
    pub(super) fn enter(self: &Arc<Self>, from: IpAddr) -> Result<Held, TooMany> {
        let address = owner(from);
        let mut state = self.state.lock();
        let held = state.held.get(&address).copied().unwrap_or_default();
        if self.most.is_some_and(|most| held >= most) {
            let is_said = state.said.is_none_or(|at| at.elapsed() >= SAY_EVERY);
            if is_said {
                state.said = Some(Instant::now());
            }
            return Err(TooMany { is_said });
        }
        state.held.insert(address, held + 1);
        Ok(Held { addresses: self.clone(), address })
    }
}

// === impl Held ===

impl Drop for Held {
    fn drop(&mut self) {
        let mut state = self.addresses.state.lock();
        let Some(held) = state.held.get_mut(&self.address) else { return };
        *held -= 1;
        if *held == 0 {
            state.held.remove(&self.address);
        }
    }
}

fn owner(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => IpAddr::V4(address),
        IpAddr::V6(address) => IpAddr::V6(Ipv6Addr::from_bits(address.to_bits() & NETWORK)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[tokio::test(start_paused = true)]
    async fn connections_are_limited_per_address_and_released_on_drop() {
        let addresses = Addresses::new(Some(2));
        let mut held = vec![addresses.enter(address("10.0.0.1")).unwrap()];
        held.push(addresses.enter(address("::ffff:10.0.0.1")).unwrap());
        assert_eq!(addresses.enter(address("10.0.0.1")).unwrap_err(), TooMany { is_said: true });
        assert_eq!(addresses.enter(address("10.0.0.1")).unwrap_err(), TooMany { is_said: false });
        tokio::time::advance(SAY_EVERY).await;
        assert_eq!(addresses.enter(address("10.0.0.1")).unwrap_err(), TooMany { is_said: true });
        let _other = addresses.enter(address("10.0.0.2")).unwrap();
        held.pop();
        held.push(addresses.enter(address("10.0.0.1")).unwrap());
        drop(held);
        assert_eq!(addresses.state.lock().held.len(), 1, "addresses without connections are removed");
    }

    #[test]
    fn an_ipv6_prefix_counts_as_one_address() {
        let addresses = Addresses::new(Some(1));
        let _held = addresses.enter(address("2001:db8:0:1::1")).unwrap();
        assert!(addresses.enter(address("2001:db8:0:1:ffff::2")).is_err());
        assert!(addresses.enter(address("2001:db8:0:2::1")).is_ok());
    }

    #[test]
    fn no_limit_admits_all_connections() {
        let addresses = Addresses::new(None);
        let held: Vec<_> = (0..1_000).map(|_| addresses.enter(address("::1")).unwrap()).collect();
        assert_eq!(held.len(), 1_000);
    }
}
