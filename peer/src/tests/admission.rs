//! Tests peer authentication: which clients are accepted, and with which role.

use std::net::SocketAddr;
use std::sync::Arc;

use http::{HeaderName, HeaderValue, Uri};
use hyper_util::rt::TokioIo;
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use tokio::io::AsyncReadExt;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::metadata::MetadataMap;
use tonic::transport::Endpoint;
use weir_daemon::listener::ListenError;
use weir_daemon::tls::provider;
use weir_proto::wire::Prove;
use weir_proto::wire::feed_client::FeedClient;

use super::*;

/// Front proxy and impersonation headers that claim another identity.
const FORWARDED: [(&str, &str); 5] = [
    ("x-remote-user", "admin"),
    ("x-remote-group", "system:masters"),
    ("impersonate-user", "admin"),
    ("impersonate-group", "system:masters"),
    ("x-forwarded-client-cert", "DNS=proxy.weir.internal"),
];

/// Connects with a raw TLS client that trusts the node and presents any certificate, or none.
async fn connect(
    address: SocketAddr,
    ca: &PeerCa,
    client_identity: Option<&PeerIdentity>,
    alpn: &[&[u8]],
) -> std::io::Result<TlsStream<TcpStream>> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots);
    let mut config = match client_identity {
        None => config.with_no_client_auth(),
        Some(identity) => {
            let chain = vec![CertificateDer::from_pem_slice(identity.certificate_pem.as_bytes()).unwrap()];
            let key = PrivateKeyDer::from_pem_slice(identity.key_pem.as_bytes()).unwrap();
            config.with_client_auth_cert(chain, key).unwrap()
        }
    };
    config.alpn_protocols = alpn.iter().map(|protocol| protocol.to_vec()).collect();
    let stream = TcpStream::connect(address).await?;
    let name = ServerName::try_from("shard.weir.internal").unwrap();
    TlsConnector::from(Arc::new(config)).connect(name, stream).await
}

/// Sends a request with the `FORWARDED` headers over an established connection.
async fn call_with_forwarded_headers(stream: TlsStream<TcpStream>) -> Result<(), Status> {
    let mut connection = Some(TokioIo::new(stream));
    let connector = tower::service_fn(move |_: Uri| {
        std::future::ready(connection.take().ok_or_else(|| Status::unavailable("lost")))
    });
    let channel = Endpoint::from_static("http://shard.weir.internal").connect_with_connector(connector).await;
    let channel = channel.map_err(|error| Status::unavailable(error.to_string()))?;
    let mut request = Request::new(WindowRequest::default());
    let mut headers = http::HeaderMap::new();
    for (name, value) in FORWARDED {
        headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
    }
    *request.metadata_mut() = MetadataMap::from_headers(headers);
    ShardClient::new(channel).window(request).await.map(|_| ())
}

#[tokio::test]
async fn ds_11_peers_need_a_role_certificate_from_the_peer_ca() {
    let ca = PeerCa::generate().unwrap();
    let other = PeerCa::generate().unwrap();
    let node = Node::start(Some(tls(&ca, &ca.shard(0, 4).unwrap())));
    let invalid_clients = [
        ("no certificate", None),
        ("a proxy of another CA", Some(other.proxy().unwrap())),
        ("a shard node of another CA", Some(other.shard(0, 4).unwrap())),
        ("a name of no role", Some(ca.sign(&["admin.weir.internal"]).unwrap())),
        ("the name of all shard nodes only", Some(ca.sign(&["shard.weir.internal"]).unwrap())),
        ("a wildcard", Some(ca.sign(&["*.weir.internal", "*.shard.weir.internal"]).unwrap())),
        ("an address", Some(ca.sign(&["127.0.0.1"]).unwrap())),
        ("no name", Some(ca.sign(&[]).unwrap())),
        ("two roles", Some(ca.sign(&["proxy.weir.internal", "0-of-4.shard.weir.internal"]).unwrap())),
        ("two shards", Some(ca.sign(&["0-of-4.shard.weir.internal", "1-of-4.shard.weir.internal"]).unwrap())),
    ];
    for (case, client_identity) in &invalid_clients {
        let call_result = with_timeout(Box::pin(async {
            match connect(node.address, &ca, client_identity.as_ref(), &[b"h2"]).await {
                Ok(stream) => call_with_forwarded_headers(stream).await,
                Err(error) => Err(Status::unauthenticated(error.to_string())),
            }
        }));
        assert!(call_result.await.is_err(), "{case} got a response");
        assert_eq!(node.service.callers(), [], "{case} was served");
    }

    // With a valid certificate the request is served, and the forwarded headers do not change the caller.
    let shard = ca.shard(1, 4).unwrap();
    let stream = with_timeout(connect(node.address, &ca, Some(&shard), &[b"h2"])).await.unwrap();
    with_timeout(Box::pin(call_with_forwarded_headers(stream))).await.unwrap();
    assert_eq!(node.service.callers(), [Some(Caller::Shard { index: 1, count: 4 })]);
    assert!(!node.lifecycle().is_stopping());
}

#[tokio::test]
async fn service_sees_the_role_from_the_certificate() {
    let ca = PeerCa::generate().unwrap();
    let node = Node::start(Some(tls(&ca, &ca.shard(0, 3).unwrap())));
    for (identity, role) in [
        (ca.proxy().unwrap(), Caller::Proxy),
        (ca.shard(2, 3).unwrap(), Caller::Shard { index: 2, count: 3 }),
        (ca.shard(0, 3).unwrap(), Caller::Shard { index: 0, count: 3 }),
    ] {
        let tls = tls(&ca, &identity);
        assert_eq!(tls.role(), role);
        let channel = with_timeout(dialer(tls).connect(&node.address())).await.unwrap();
        with_timeout(call(&channel)).await.unwrap();
        assert_eq!(node.service.callers().last(), Some(&Some(role)));
    }
}

#[tokio::test]
async fn local_process_is_trusted_without_certificates() {
    let node = Node::start(None);
    let channel = with_timeout(Dialer::new(None, Lifecycle::new()).connect(&node.address())).await.unwrap();
    with_timeout(call(&channel)).await.unwrap();
    assert_eq!(node.service.callers(), [Some(Caller::Trusted)]);
}

#[tokio::test]
async fn routes_only_the_feed_and_shard_services() {
    let node = Node::start(None);
    let channel = with_timeout(Dialer::new(None, Lifecycle::new()).connect(&node.address())).await.unwrap();
    with_timeout(call(&channel)).await.unwrap();
    let proof = with_timeout(FeedClient::new(channel.clone()).prove(Prove::default())).await.unwrap();
    assert_eq!(proof.into_inner().revision, 7);
    for path in
        ["/weir.v1.Other/Window", "/weir.v1.Shard/Other", "/weir.v1.Shar", "/", "//weir.v1.Shard/Window"]
    {
        let request = http::Request::post(path).body(tonic::body::Body::empty()).unwrap();
        let response = with_timeout(tower::ServiceExt::oneshot(channel.clone(), request)).await.unwrap();
        assert_eq!(response.headers()["grpc-status"], "12", "{path} is not implemented");
    }
    assert_eq!(node.service.callers().len(), 1);
}

#[tokio::test]
async fn peer_without_h2_alpn_is_rejected() {
    let ca = PeerCa::generate().unwrap();
    let node = Node::start(Some(tls(&ca, &ca.shard(0, 1).unwrap())));
    let client_identity = ca.proxy().unwrap();
    for alpn in [&[] as &[&[u8]], &[b"http/1.1"]] {
        let read = with_timeout(async {
            let mut read = Vec::new();
            if let Ok(mut stream) = connect(node.address, &ca, Some(&client_identity), alpn).await {
                let _ = stream.read_to_end(&mut read).await;
            }
            read
        });
        assert!(read.await.is_empty(), "the server sent data with ALPN {alpn:?}");
    }
}

#[tokio::test]
async fn non_loopback_address_requires_certificates() {
    let ca = PeerCa::generate().unwrap();
    let tls = tls(&ca, &ca.shard(0, 1).unwrap());
    for address in ["0.0.0.0:0", "[::ffff:0.0.0.0]:0"] {
        let address: SocketAddr = address.parse().unwrap();
        let error = PeerPort::bind(address, None).err().unwrap();
        assert!(matches!(error, ListenError::PeersNotLoopback(_)), "{error}");
        assert!(error.to_string().contains("without certificates"), "{error}");
    }
    let port = PeerPort::bind("0.0.0.0:0".parse().unwrap(), Some(tls)).unwrap();
    assert_ne!(port.local_address().port(), 0);
    assert_ne!(PeerPort::bind("127.0.0.1:0".parse().unwrap(), None).unwrap().local_address().port(), 0);
}
