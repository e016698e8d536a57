//! Tests of TLS handshake limits and timeouts, over loopback sockets.

use std::net::SocketAddr;

use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName};
use tokio_rustls::rustls::{ClientConfig, RootCertStore};
use tokio_rustls::{TlsConnector, client};
use weir_daemon::clients::ListenerCertificate;

use super::*;

/// A timeout that only a hung test reaches.
const DEADLINE: Duration = Duration::from_secs(20);

struct Fixture {
    acceptor: Acceptor,
    tls: ClientTls,
    listener: TcpListener,
    address: SocketAddr,
}

impl Fixture {
    async fn new(limits: ConnectionLimits) -> Self {
        let acceptor = Acceptor::new(limits, ConnectionMetrics::default());
        let tls = ClientTls::new(ListenerCertificate::Loopback, None).unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        Self { acceptor, tls, listener, address }
    }

    async fn accepted(&self) -> Result<ConnectionPermit, HandshakeError> {
        let permit = self.acceptor.reserve().await;
        let (stream, from) = self.listener.accept().await.unwrap();
        let permit = self.acceptor.admit_address(permit, from.ip()).unwrap();
        self.acceptor.handshake(stream.into(), permit, &self.tls).await.map(|(_, permit)| permit)
    }

    async fn connected(&self) -> io::Result<client::TlsStream<TcpStream>> {
        let mut roots = RootCertStore::empty();
        roots.add(CertificateDer::from_pem_slice(self.tls.ca_pem().unwrap().as_bytes()).unwrap()).unwrap();
        let builder = ClientConfig::builder_with_provider(weir_daemon::tls::provider());
        let builder = builder.with_safe_default_protocol_versions().unwrap();
        let config = builder.with_root_certificates(roots).with_no_client_auth();
        let stream = TcpStream::connect(self.address).await?;
        TlsConnector::from(Arc::new(config)).connect(ServerName::try_from("127.0.0.1").unwrap(), stream).await
    }

    /// The handshakes in progress, the connections, and the handshakes that failed for `reason`.
    fn counts(&self, reason: &'static str) -> (i64, i64, u64) {
        let metrics = &self.acceptor.0.metrics;
        let failed = metrics.failed.get_or_create(&FailureLabels { reason }).get();
        (metrics.handshakes.get(), metrics.connections.get(), failed)
    }
}

#[tokio::test]
async fn a_handshake_waits_for_a_permit_to_compute() {
    let fixture =
        Fixture::new(ConnectionLimits { computed_handshakes: 1, ..ConnectionLimits::default() }).await;
    let permit = fixture.acceptor.0.computing.acquire().await.unwrap();
    let both = async { tokio::join!(fixture.accepted(), fixture.connected()) };
    let mut both = std::pin::pin!(tokio::time::timeout(DEADLINE, both));
    let waiting = async {
        // The ClientHello is read before waiting for the permit.
        while fixture.counts("failed").0 == 0 {
            tokio::task::yield_now().await;
        }
        for _ in 0..1_000 {
            tokio::task::yield_now().await;
        }
    };
    tokio::select! {
        biased;
        _ = both.as_mut() => panic!("the handshake ran without a permit"),
        () = waiting => {}
    }
    drop(permit);
    let (accepted, connected) = both.await.expect("the handshake completes");
    let counted = accepted.unwrap();
    connected.unwrap();
    assert_eq!(fixture.counts("failed"), (0, 1, 0), "the handshake permit was released");
    drop(counted);
    assert_eq!(fixture.counts("failed"), (0, 0, 0));
}

#[tokio::test]
async fn a_silent_client_times_out_and_plain_http_fails_immediately() {
    let limits = ConnectionLimits { handshake: Duration::from_millis(50), ..ConnectionLimits::default() };
    let fixture = Fixture::new(limits).await;
    let _silent = TcpStream::connect(fixture.address).await.unwrap();
    let result = tokio::time::timeout(DEADLINE, fixture.accepted()).await.expect("in time");
    assert!(matches!(result, Err(HandshakeError::Timeout)));
    assert_eq!(fixture.counts("slow"), (0, 0, 1));

    let fixture = Fixture::new(ConnectionLimits::default()).await;
    let other = TcpStream::connect(fixture.address).await.unwrap();
    other.writable().await.unwrap();
    other.try_write(b"GET / HTTP/1.1\r\n\r\n").unwrap();
    let refused = tokio::time::timeout(DEADLINE, fixture.accepted()).await.expect("at once");
    assert!(matches!(refused, Err(HandshakeError::Failed(_))));
    assert_eq!(fixture.counts("failed"), (0, 0, 1));
}

#[tokio::test]
async fn a_stalled_handshake_is_aborted_early_only_while_others_wait() {
    let short = |milliseconds| Duration::from_millis(milliseconds);
    let alone = ConnectionLimits {
        handshakes: 1,
        handshake_step_under_load: short(1),
        handshake: short(50),
        ..Default::default()
    };
    let fixture = Fixture::new(alone).await;
    let _silent = TcpStream::connect(fixture.address).await.unwrap();
    let result = tokio::time::timeout(DEADLINE, fixture.accepted()).await.expect("in time");
    assert!(matches!(result, Err(HandshakeError::Timeout)), "no other connection is waiting");

    let fixture = Fixture::new(ConnectionLimits {
        handshakes: 1,
        handshake_step_under_load: short(1),
        ..Default::default()
    })
    .await;
    let _silent = TcpStream::connect(fixture.address).await.unwrap();
    let next = async { tokio::join!(fixture.accepted(), fixture.connected()) };
    let both = async { tokio::join!(fixture.accepted(), next) };
    let (preempted, (accepted, connected)) =
        tokio::time::timeout(DEADLINE, both).await.expect("a permit becomes free");
    assert!(matches!(preempted, Err(HandshakeError::Preempted)));
    accepted.unwrap();
    connected.unwrap();
}

async fn admit(acceptor: &Acceptor, address: &str) -> Option<HandshakePermit> {
    acceptor.admit_address(acceptor.reserve().await, address.parse().unwrap())
}

#[tokio::test]
async fn connections_are_limited_per_address_and_released_on_drop() {
    let limits = ConnectionLimits { per_address: Some(1), ..ConnectionLimits::default() };
    let acceptor = Acceptor::new(limits, ConnectionMetrics::default());
    for [first, same, other] in [
        ["10.0.0.1", "::ffff:10.0.0.1", "10.0.0.2"],
        ["2001:db8:0:1::1", "2001:db8:0:1:ffff::2", "2001:db8:0:2::1"],
    ] {
        let permit = admit(&acceptor, first).await.unwrap();
        assert!(admit(&acceptor, same).await.is_none(), "{same}");
        assert!(admit(&acceptor, other).await.is_some(), "{other}");
        drop(permit);
        assert!(admit(&acceptor, same).await.is_some(), "{same}");
    }
    assert_eq!(acceptor.0.metrics.refused.get(), 2);
}

#[tokio::test]
async fn without_a_per_address_limit_one_address_gets_all_connections() {
    let limits = ConnectionLimits { per_address: None, ..ConnectionLimits::default() };
    let acceptor = Acceptor::new(limits, ConnectionMetrics::default());
    let mut connections = Vec::new();
    for _ in 0..1_000 {
        connections.push(admit(&acceptor, "::1").await.unwrap().connection);
    }
    assert_eq!(acceptor.0.addresses.in_flight(), connections.len());
}

#[tokio::test(start_paused = true)]
async fn a_limit_is_warned_about_once_per_interval() {
    let warned_at = Mutex::default();
    assert!(is_warning_due(&warned_at) && !is_warning_due(&warned_at));
    tokio::time::advance(WARNING_INTERVAL).await;
    assert!(is_warning_due(&warned_at));
}
