//! The floor of the CPU benchmark: one thread that encrypts bytes and writes them to loopback sockets, with
//! weir's TLS configuration and allocator. It has no HTTP and no runtime, and reads nothing from its clients.
//!
//! The program prints its address and CA as one line of JSON, and then runs the commands on standard input:
//!
//! | Command | Effect |
//! |---|---|
//! | `accept COUNT` | replaces the sockets with the next `COUNT` connections |
//! | `load LENGTH` | replaces the payload with the `LENGTH` bytes after this line |
//! | `send FIRST COUNT` | writes the payload to `COUNT` sockets |
//!
//! With `--relay`, each socket's bytes cross a second TLS connection first: send, receive, send.

use std::io::{self, BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;

use anyhow::{Context as _, Result, bail};
use rustls::{ClientConfig, ClientConnection, Connection, RootCertStore, ServerConfig, ServerConnection};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use weir_daemon::tls::{ServerTls, provider};

#[cfg(all(feature = "jemalloc", target_os = "linux"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// With four TLS record headers, this fits the 64 KiB that the kernel sends as one packet.
const WRITE_BYTES: usize = 63 << 10;
/// rustls reads 4 KiB at a time, so the relay buffers a whole packet for it.
const READ_BYTES: usize = 64 << 10;
const LOOPBACK: &str = "127.0.0.1:0";

fn main() -> Result<()> {
    let arguments: Vec<_> = std::env::args_os().skip(1).collect();
    let is_relay = match arguments.as_slice() {
        [] => false,
        [flag] if flag == "--relay" => true,
        _ => bail!("usage: weir-floor [--relay]"),
    };
    let mut floor = Floor::bind(is_relay)?;
    let greeting = serde_json::json!({"address": floor.listener.local_addr()?.to_string(), "ca": floor.ca});
    writeln!(io::stdout(), "{greeting}")?;
    floor.run(io::stdin().lock())
}

struct Floor {
    listener: TcpListener,
    config: Arc<ServerConfig>,
    ca: String,
    is_relay: bool,
    sockets: Vec<Socket>,
    payload: Vec<u8>,
}

impl Floor {
    fn bind(is_relay: bool) -> Result<Self> {
        let tls = ServerTls::self_signed()?;
        Ok(Self {
            listener: TcpListener::bind(LOOPBACK)?,
            config: tls.config,
            ca: tls.ca_pem.context("the certificate has no generated CA")?,
            is_relay,
            sockets: Vec::new(),
            payload: Vec::new(),
        })
    }

    fn run(&mut self, mut commands: impl BufRead) -> Result<()> {
        let mut line = String::new();
        while commands.read_line(&mut line)? > 0 {
            self.execute(&line, &mut commands).with_context(|| format!("cannot run {:?}", line.trim()))?;
            line.clear();
        }
        Ok(())
    }

    fn execute(&mut self, line: &str, input: &mut impl BufRead) -> Result<()> {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words.as_slice() {
            ["accept", count] => {
                let count: usize = count.parse()?;
                self.sockets.clear();
                self.sockets = (0..count).map(|_| self.accept()).collect::<Result<_>>()?;
            }
            ["load", length] => {
                self.payload.resize(length.parse::<u32>()? as usize, 0);
                input.read_exact(&mut self.payload)?;
            }
            ["send", first, count] => {
                let first: usize = first.parse()?;
                let end = first.saturating_add(count.parse()?);
                for socket in self.sockets.get_mut(first..end).context("too few sockets are open")? {
                    socket.send(&self.payload)?;
                }
            }
            _ => bail!("expected accept COUNT, load LENGTH or send FIRST COUNT"),
        }
        Ok(())
    }

    /// Returns the socket that leads to the next client. A relay's thread ends when that socket closes.
    fn accept(&self) -> Result<Socket> {
        let client = Socket::accept(&self.listener, &self.config)?;
        if !self.is_relay {
            return Ok(client);
        }
        let listener = TcpListener::bind(LOOPBACK)?;
        let stream = TcpStream::connect(listener.local_addr()?)?;
        let tls = client_connection(&self.ca)?;
        std::thread::spawn(move || Socket::handshake(tls, stream)?.relay(client));
        Socket::accept(&listener, &self.config)
    }
}

fn client_connection(ca: &str) -> Result<Connection> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.as_bytes())?)?;
    let config = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let config = Arc::new(config.with_root_certificates(roots).with_no_client_auth());
    Ok(ClientConnection::new(config, "localhost".try_into()?)?.into())
}

/// A blocking TLS connection.
struct Socket {
    tls: Connection,
    stream: TcpStream,
}

impl Socket {
    fn accept(listener: &TcpListener, config: &Arc<ServerConfig>) -> Result<Self> {
        Self::handshake(ServerConnection::new(Arc::clone(config))?.into(), listener.accept()?.0)
    }

    fn handshake(mut tls: Connection, mut stream: TcpStream) -> Result<Self> {
        stream.set_nodelay(true)?;
        tls.set_buffer_limit(None);
        while tls.is_handshaking() {
            tls.complete_io(&mut stream)?;
        }
        let mut socket = Self { tls, stream };
        socket.flush()?;
        Ok(socket)
    }

    fn send(&mut self, payload: &[u8]) -> io::Result<()> {
        for chunk in payload.chunks(WRITE_BYTES) {
            self.tls.writer().write_all(chunk)?;
            self.flush()?;
        }
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        while self.tls.wants_write() {
            self.tls.write_tls(&mut self.stream)?;
        }
        Ok(())
    }

    /// Passes all that arrives on to `client`, with one write for each read.
    fn relay(self, mut client: Self) -> Result<()> {
        let Self { mut tls, stream } = self;
        let mut input = BufReader::with_capacity(READ_BYTES, stream);
        while !input.fill_buf()?.is_empty() {
            while !input.buffer().is_empty() {
                tls.read_tls(&mut input)?;
                let mut unread = tls.process_new_packets()?.plaintext_bytes_to_read();
                let mut plaintext = tls.reader();
                while unread > 0 {
                    let written = client.tls.writer().write(plaintext.fill_buf()?)?;
                    plaintext.consume(written);
                    unread -= written;
                }
            }
            client.flush()?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    /// Runs `commands` after accepting three clients, and returns the bytes that each client received.
    fn received(is_relay: bool, commands: &[u8]) -> Vec<Vec<u8>> {
        let mut floor = Floor::bind(is_relay).unwrap();
        let address = floor.listener.local_addr().unwrap();
        let start_client = |_| {
            let stream = TcpStream::connect(address).unwrap();
            let tls = client_connection(&floor.ca).unwrap();
            std::thread::spawn(move || {
                let Socket { tls: Connection::Client(tls), stream } = Socket::handshake(tls, stream).unwrap()
                else {
                    unreachable!("the connection is a client's")
                };
                let mut bytes = Vec::new();
                // The floor closes its sockets without a TLS alert.
                let end = rustls::StreamOwned::new(tls, stream).read_to_end(&mut bytes).unwrap_err();
                assert_eq!(end.kind(), io::ErrorKind::UnexpectedEof);
                bytes
            })
        };
        let clients: Vec<_> = (0..3).map(start_client).collect();
        floor.run([b"accept 3\n".as_slice(), commands].concat().as_slice()).unwrap();
        drop(floor);
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    }

    #[test]
    fn selected_sockets_receive_each_payload_directly_and_through_the_relay() {
        let large: Vec<u8> = (0..=250).cycle().take(300_000).collect();
        let commands = [b"load 300000\n".as_slice(), &large, b"send 0 2\nload 3\na\nbsend 1 2\n"].concat();
        let expected = [large.clone(), [large.as_slice(), b"a\nb"].concat(), b"a\nb".to_vec()];
        for is_relay in [false, true] {
            assert!(received(is_relay, &commands) == expected, "with is_relay = {is_relay}");
        }
    }

    #[test]
    fn invalid_commands_are_rejected() {
        for command in ["send 0 1\n", "load 5\nab", "load x\n", "jump\n"] {
            let error = Floor::bind(false).unwrap().run(command.as_bytes()).unwrap_err();
            assert!(error.to_string().starts_with("cannot run"), "{error}");
        }
    }
}
