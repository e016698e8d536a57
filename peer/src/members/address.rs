//! A node's `HOST:PORT` address, normalized when parsed because processes compare and order addresses as
//! strings. A DNS name and the IP address that it resolves to remain different addresses.

use std::fmt;
use std::net::SocketAddr;
use std::str::FromStr;
use std::sync::Arc;

/// A normalized `HOST:PORT`. The host is a DNS name, an IPv4 address or a bracketed IPv6 address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeAddress(Arc<str>);

/// An invalid node address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AddressError {
    /// The port is missing.
    #[error("expected HOST:PORT")]
    NoPort,
    /// The port is not a number from 1 to 65535.
    #[error("the port must be a number from 1 to 65535")]
    Port,
    /// The host is neither an IP address nor a DNS name.
    #[error("the host must be a DNS name, an IPv4 address, or an IPv6 address in brackets")]
    Host,
}

impl NodeAddress {
    /// The address as `HOST:PORT`.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

impl FromStr for NodeAddress {
    type Err = AddressError;

    fn from_str(text: &str) -> Result<Self, AddressError> {
        let (host, port) = text.rsplit_once(':').ok_or(AddressError::NoPort)?;
        if port.is_empty() || !port.bytes().all(|byte| byte.is_ascii_digit()) {
            return Err(AddressError::Port);
        }
        let port = port.parse::<u16>().ok().filter(|&port| port != 0).ok_or(AddressError::Port)?;
        if let Ok(address) = format!("{host}:{port}").parse::<SocketAddr>() {
            return Ok(address.into());
        }
        if !is_dns_name(host) {
            return Err(AddressError::Host);
        }
        Ok(Self(format!("{}:{port}", host.to_ascii_lowercase()).into()))
    }
}

impl From<SocketAddr> for NodeAddress {
    fn from(address: SocketAddr) -> Self {
        Self(SocketAddr::new(address.ip().to_canonical(), address.port()).to_string().into())
    }
}

impl fmt::Display for NodeAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Whether `host` is a DNS name, with labels of alphanumerics, `-` and `_`. A numeric last label is rejected,
/// because it indicates a malformed IPv4 address.
fn is_dns_name(host: &str) -> bool {
    let is_label = |label: &str| {
        let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-' || byte == b'_';
        (1..=63).contains(&label.len()) && label.bytes().all(is_allowed)
    };
    let name = host.strip_suffix('.').unwrap_or(host);
    let last = name.rsplit('.').next().unwrap_or_default();
    name.len() <= 253 && name.split('.').all(is_label) && !last.bytes().all(|byte| byte.is_ascii_digit())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_are_normalized() {
        for (text, form) in [
            ("127.0.0.1:7443", "127.0.0.1:7443"),
            ("127.0.0.1:07443", "127.0.0.1:7443"),
            ("Shard-0.Weir.svc:1", "shard-0.weir.svc:1"),
            ("shard-0.weir.svc.:65535", "shard-0.weir.svc.:65535"),
            ("localhost:7443", "localhost:7443"),
            ("[::1]:7443", "[::1]:7443"),
            ("[0:0::0:1]:7443", "[::1]:7443"),
            ("[::ffff:192.0.2.1]:7443", "192.0.2.1:7443"),
        ] {
            assert_eq!(text.parse::<NodeAddress>().unwrap().as_str(), form, "{text}");
        }
    }

    #[test]
    fn invalid_addresses_are_rejected() {
        for (text, error) in [
            ("", AddressError::NoPort),
            ("localhost", AddressError::NoPort),
            ("localhost:", AddressError::Port),
            ("localhost:0", AddressError::Port),
            ("localhost:+1", AddressError::Port),
            ("localhost:65536", AddressError::Port),
            ("localhost:https", AddressError::Port),
            (":7443", AddressError::Host),
            ("a..b:7443", AddressError::Host),
            ("::1:7443", AddressError::Host),
            ("[::1:7443", AddressError::Host),
            ("127.0.0.256:7443", AddressError::Host),
            ("https://localhost:7443", AddressError::Host),
            ("local host:7443", AddressError::Host),
        ] {
            assert_eq!(text.parse::<NodeAddress>(), Err(error), "{text}");
        }
    }
}
