//! Baseline CPU cost of sending: one thread repeatedly writes the same bytes, in the largest writes, to a
//! loopback reader. This is a lower bound for any server on the same socket and TLS stack.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use rustix::time::{ClockId, clock_gettime};
use rustls::{ClientConfig, ClientConnection, RootCertStore, ServerConnection, StreamOwned};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject as _;
use weir_bench::harness::report::Table;
use weir_daemon::tls::{ServerTls, provider};

const EVENT: usize = 7_000;
/// This many events fit in the kernel's largest packet.
const EVENTS_PER_WRITE: usize = 9;
const WRITES: usize = 20_000;
const ROUNDS: usize = 5;

/// Runs the measurement.
pub(crate) fn measure() -> Result<bool> {
    let mut table = Table::new("the sender's CPU time per 7 KB, without HTTP or weir")?;
    for (name, round) in [("plain", plain as fn() -> Result<f64>), ("TLS", encrypted)] {
        let mut rounds = (0..ROUNDS).map(|_| round()).collect::<Result<Vec<_>>>()?;
        rounds.sort_by(f64::total_cmp);
        table.figure(
            name,
            &format!("{:.2} µs ({:.2} - {:.2})", rounds[ROUNDS / 2], rounds[0], rounds[ROUNDS - 1]),
        )?;
    }
    Ok(table.holds())
}

fn plain() -> Result<f64> {
    let (sender, reader) = connected()?;
    microseconds_each(sender, reader)
}

fn encrypted() -> Result<f64> {
    let tls = ServerTls::self_signed()?;
    let mut roots = RootCertStore::empty();
    let (sender, reader) = connected()?;
    roots.add(CertificateDer::from_pem_slice(
        tls.ca_pem.context("the certificate has no generated CA")?.as_bytes(),
    )?)?;
    let client = ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions()?;
    let client = Arc::new(client.with_root_certificates(roots).with_no_client_auth());
    let reader = StreamOwned::new(ClientConnection::new(client, "localhost".try_into()?)?, reader);
    microseconds_each(StreamOwned::new(ServerConnection::new(tls.config)?, sender), reader)
}

fn connected() -> io::Result<(TcpStream, TcpStream)> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let reader = TcpStream::connect(listener.local_addr()?)?;
    Ok((listener.accept()?.0, reader))
}

fn microseconds_each(mut sender: impl Write, reader: impl Read + Send) -> Result<f64> {
    let chunk = vec![b'x'; EVENT * EVENTS_PER_WRITE];
    let mut reader = reader.take((chunk.len() * WRITES) as u64);
    let used = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime));
    std::thread::scope(move |threads| {
        threads.spawn(move || io::copy(&mut reader, &mut io::sink()));
        let before = used()?;
        (0..WRITES).try_for_each(|_| sender.write_all(&chunk))?;
        sender.flush()?;
        Ok((used()? - before).as_secs_f64() * 1e6 / (WRITES * EVENTS_PER_WRITE) as f64)
    })
}
