//! A port that refuses connections, for the tests of all crates.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

/// A loopback address that refuses connections. Two sockets are leaked, so that no other test can take the port.
///
/// It is the client's end of a connection. Binding alone would not do: macOS drops the packets for such a socket.
pub fn closed_port() -> io::Result<SocketAddr> {
    let any_port = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
    let listener = TcpListener::bind(any_port)?;
    let client = Socket::new(Domain::IPV4, Type::STREAM, None)?;
    // Linux shares a port that `connect` has chosen with other connections.
    client.bind(&any_port.into())?;
    client.connect(&listener.local_addr()?.into())?;
    let (server, address) = listener.accept()?;
    std::mem::forget((client, server));
    Ok(address)
}
