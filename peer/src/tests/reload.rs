//! Tests reloading peer certificates in a running process.

use std::io;

use tracing_subscriber::fmt::MakeWriter;
use weir_daemon::reload::ReloadMetrics;
use weir_daemon::tls::TlsError;

use super::*;
use crate::{DialError, PeerTlsError};

/// Captures this thread's log output.
#[derive(Clone, Default)]
pub(super) struct Lines(Arc<Mutex<Vec<u8>>>);

impl io::Write for Lines {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl MakeWriter<'_> for Lines {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        self.clone()
    }
}

impl Lines {
    pub(super) fn text(&self) -> String {
        String::from_utf8(self.0.lock().unwrap().clone()).unwrap()
    }

    fn warnings(&self) -> usize {
        self.text().matches("keeping the previous ones").count()
    }
}

#[tokio::test]
async fn reload_applies_to_new_connections_and_keeps_open_ones() {
    let old = PeerCa::generate().unwrap();
    let new = PeerCa::generate().unwrap();
    let node_directory = TempDirectory::new();
    let proxy_directory = TempDirectory::new();
    let node_tls =
        PeerTls::from_files(node_directory.write_files(old.pem(), &old.shard(0, 1).unwrap())).unwrap();
    let proxy_tls =
        PeerTls::from_files(proxy_directory.write_files(old.pem(), &old.proxy().unwrap())).unwrap();
    let stale = dialer(tls(&old, &old.proxy().unwrap()));
    let node = Node::start(Some(node_tls.clone()));
    let dialer = dialer(proxy_tls.clone());
    let opened = with_timeout(dialer.connect(&node.address())).await.unwrap();
    with_timeout(call(&opened)).await.unwrap();

    node_directory.write_files(new.pem(), &new.shard(0, 1).unwrap());
    proxy_directory.write_files(new.pem(), &new.shard(1, 2).unwrap());
    node_tls.reloader().poll().await;
    let one_sided = with_timeout(dialer.connect(&node.address())).await.err();
    assert!(matches!(one_sided, Some(DialError::Handshake { .. })), "{one_sided:?}");
    proxy_tls.reloader().poll().await;
    let reopened = with_timeout(dialer.connect(&node.address())).await.unwrap();
    with_timeout(call(&reopened)).await.unwrap();
    with_timeout(call(&opened)).await.unwrap();
    let other = Caller::Shard { index: 1, count: 2 };
    assert_eq!(node.service.callers(), [Some(Caller::Proxy), Some(other), Some(Caller::Proxy)]);
    assert!(
        with_timeout(stale.connect(&node.address())).await.is_err(),
        "the old CA is not trusted any more"
    );
}

#[tokio::test]
async fn both_cas_are_trusted_during_rotation() {
    let old = PeerCa::generate().unwrap();
    let new = PeerCa::generate().unwrap();
    let both = format!("{}{}", old.pem(), new.pem());
    let with_both =
        |identity| PeerTls::from_files(TempDirectory::new().write_files(&both, &identity)).unwrap();
    let node = Node::start(Some(with_both(new.shard(0, 1).unwrap())));
    for identity in [old.proxy().unwrap(), new.proxy().unwrap()] {
        let channel = with_timeout(dialer(with_both(identity)).connect(&node.address())).await.unwrap();
        with_timeout(call(&channel)).await.unwrap();
    }
}

#[tokio::test]
async fn invalid_files_warn_once_and_keep_the_previous_certificates() {
    // While a process has one subscriber, tracing disables a log statement for all threads if the first to
    // reach it has none. Another test reaches the same warning.
    let _second_subscriber = tracing::Dispatch::new(tracing::subscriber::NoSubscriber::default());
    let lines = Lines::default();
    let subscriber = tracing_subscriber::fmt().with_ansi(false).with_writer(lines.clone()).finish();
    let _guard = tracing::subscriber::set_default(subscriber);
    let ca = PeerCa::generate().unwrap();
    let directory = TempDirectory::new();
    let good = ca.proxy().unwrap();
    let files = directory.write_files(ca.pem(), &good);
    let tls = PeerTls::from_files(files.clone()).unwrap();
    let mut reloader = tls.reloader();
    let mut poll_twice = async |warnings: usize, case: &str| {
        reloader.poll().await;
        reloader.poll().await;
        assert_eq!(lines.warnings(), warnings, "{case}");
        assert_eq!(tls.role(), Caller::Proxy, "{case}");
    };

    poll_twice(0, "nothing changed").await;
    fs::write(&files.certificate, ca.shard(0, 1).unwrap().certificate_pem).unwrap();
    poll_twice(1, "certificate and key do not match").await;
    fs::write(&files.certificate, "").unwrap();
    poll_twice(2, "no certificate").await;
    directory.write_files(ca.pem(), &ca.sign(&["localhost"]).unwrap());
    poll_twice(3, "no role").await;
    fs::remove_file(&files.key).unwrap();
    poll_twice(4, "no key").await;
    directory.write_files(ca.pem(), &good);
    poll_twice(4, "the original files are restored").await;
    fs::write(&files.ca, "no PEM").unwrap();
    poll_twice(5, "no CA").await;

    directory.write_files(ca.pem(), &ca.shard(0, 2).unwrap());
    reloader.poll().await;
    assert_eq!((tls.role(), lines.warnings()), (Caller::Shard { index: 0, count: 2 }, 5));
}

#[tokio::test]
async fn a_node_keeps_its_certificate_when_the_files_name_another_shard() {
    let ca = PeerCa::generate().unwrap();
    let directory = TempDirectory::new();
    let tls = PeerTls::from_files(directory.write_files(ca.pem(), &ca.shard(0, 2).unwrap())).unwrap();
    directory.write_files(ca.pem(), &ca.shard(0, 3).unwrap());
    tls.reloader().poll().await;
    assert_eq!(tls.role(), Caller::Shard { index: 0, count: 2 });
}

#[tokio::test(start_paused = true)]
async fn files_are_polled_until_shutdown() {
    let ca = PeerCa::generate().unwrap();
    let directory = TempDirectory::new();
    let tls = PeerTls::from_files(directory.write_files(ca.pem(), &ca.proxy().unwrap())).unwrap();
    let lifecycle = Lifecycle::new();
    tls.spawn_reloader(&lifecycle, &ReloadMetrics::default());
    directory.write_files(ca.pem(), &ca.shard(0, 2).unwrap());
    let reloaded = async {
        while tls.role() == Caller::Proxy {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    with_timeout(reloaded).await;
    lifecycle.stop(weir_daemon::StopCause::Requested);
    assert_eq!(lifecycle.stopped(TIMEOUT).await.left, [] as [&str; 0]);
}

#[test]
fn invalid_files_are_rejected_at_startup() {
    let ca = PeerCa::generate().unwrap();
    let directory = TempDirectory::new();
    let write_files = |identity: &PeerIdentity| directory.write_files(ca.pem(), identity);
    let load = |files: &PeerFiles| PeerTls::from_files(files.clone()).err().unwrap();

    let files = write_files(&ca.sign(&["localhost"]).unwrap());
    assert!(matches!(load(&files), PeerTlsError::Role { .. }));
    let files = write_files(&ca.proxy().unwrap());
    fs::write(&files.key, ca.proxy().unwrap().key_pem).unwrap();
    assert!(matches!(load(&files), PeerTlsError::Pair(_)));
    fs::write(&files.ca, "").unwrap();
    assert!(matches!(load(&files), PeerTlsError::Files(TlsError::NoCertificate { .. })));
    fs::write(&files.ca, "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n").unwrap();
    assert!(matches!(load(&files), PeerTlsError::Files(TlsError::Authority { .. })));
    fs::remove_file(&files.ca).unwrap();
    assert!(matches!(load(&files), PeerTlsError::Files(TlsError::Read { .. })));
}
