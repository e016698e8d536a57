//! Tests against proxies that lead to one test server, whatever address they are asked for.

use std::{
    error::Error,
    net::{Ipv4Addr, SocketAddr},
    sync::{Arc, Mutex},
};

use bytes::Bytes;
use http::{Request, header};
use http_body_util::BodyExt;
use serde_json::{Value, json};
use tokio::{
    io::{self, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
};
use tokio_rustls::TlsAcceptor;
use weir_daemon::{Lifecycle, tls::ServerTls};

use crate::{
    Affinity, Origin, RequestBody, Role, Upstream, UpstreamOptions,
    testing::{Peer, ServerProtocol, TestFile, TestServer, kubeconfig, text},
    transport::dial::ProxiedStream,
};

/// It never resolves, so only a proxy can reach it.
const SERVER: &str = "api.invalid:6443";

/// The header for `bob:p@ss`.
const BOB: &str = "Basic Ym9iOnBAc3M=";

/// A proxy for the user `bob` that speaks SOCKS5 or HTTP, and records the addresses that it is asked for.
struct TestProxy {
    address: SocketAddr,
    asked: Arc<Mutex<Vec<String>>>,
}

impl TestProxy {
    async fn start(lifecycle: &Lifecycle, server: SocketAddr, tls: Option<TlsAcceptor>) -> Self {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let proxy = Self { address: listener.local_addr().unwrap(), asked: Arc::default() };
        let asked = Arc::clone(&proxy.asked);
        let spawner = lifecycle.clone();
        lifecycle.spawn("test proxy", async move {
            loop {
                let (tcp, _) = listener.accept().await.unwrap();
                let stream: ProxiedStream = match &tls {
                    None => Box::new(tcp),
                    Some(tls) => match tls.accept(tcp).await {
                        Ok(stream) => Box::new(stream),
                        Err(_) => continue,
                    },
                };
                let asked = Arc::clone(&asked);
                spawner.spawn("test tunnel", async move { drop(serve(stream, server, &asked).await) });
            }
        });
        proxy
    }
}

async fn serve(stream: ProxiedStream, server: SocketAddr, asked: &Mutex<Vec<String>>) -> io::Result<()> {
    let mut near = BufReader::new(stream);
    let is_socks = near.fill_buf().await?.first() == Some(&5);
    let address = if is_socks { accept_socks(&mut near).await? } else { accept_connect(&mut near).await? };
    let Some(address) = address else { return Ok(()) };
    asked.lock().unwrap().push(address);
    io::copy_bidirectional(&mut near, &mut TcpStream::connect(server).await?).await?;
    Ok(())
}

async fn accept_connect(near: &mut BufReader<ProxiedStream>) -> io::Result<Option<String>> {
    let mut head = String::new();
    while near.read_line(&mut head).await? > 2 {}
    let is_bob = head.contains(&format!("Proxy-Authorization: {BOB}\r\n"));
    let status = if is_bob { "200 OK" } else { "407 No\r\nContent-Length: 0" };
    near.write_all(format!("HTTP/1.1 {status}\r\n\r\n").as_bytes()).await?;
    near.flush().await?;
    let address = head.strip_prefix("CONNECT ").and_then(|rest| rest.split(' ').next());
    Ok(address.filter(|_| is_bob).map(str::to_owned))
}

async fn accept_socks(near: &mut BufReader<ProxiedStream>) -> io::Result<Option<String>> {
    let _methods = field(near, 1).await?;
    near.write_all(&[5, 2]).await?;
    let user = field(near, 1).await?;
    let password = field(near, 0).await?;
    let is_bob = user == "bob" && password == "p@ss";
    near.write_all(&[1, u8::from(!is_bob)]).await?;
    if !is_bob {
        return Ok(None);
    }
    let host = field(near, 4).await?;
    let port = near.read_u16().await?;
    near.write_all(&[5, 0, 0, 1, 0, 0, 0, 0, 0, 0]).await?;
    Ok(Some(format!("{host}:{port}")))
}

/// Skips some bytes, and reads a string that its length precedes.
async fn field(near: &mut BufReader<ProxiedStream>, skipped: usize) -> io::Result<String> {
    for _ in 0..skipped {
        near.read_u8().await?;
    }
    let mut bytes = vec![0; usize::from(near.read_u8().await?)];
    near.read_exact(&mut bytes).await?;
    Ok(String::from_utf8(bytes).unwrap())
}

async fn load(lifecycle: &Lifecycle, cluster: &Value, user: &Value) -> Upstream {
    let file = TestFile::new(&kubeconfig(cluster, user));
    let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
    Upstream::load(UpstreamOptions::new(origin, Vec::new()), lifecycle).await.unwrap()
}

/// The responses to one of weir's own requests and to a forwarded one.
async fn responses(upstream: &Upstream) -> [Bytes; 2] {
    let connection = upstream.instances()[0].connect(Role::Feed).await.unwrap();
    let own = connection.send(Request::get("/api").body(Bytes::new()).unwrap()).await.unwrap();
    let own = own.into_body().collect().await.unwrap().to_bytes();
    let request = Request::get("/api").body(RequestBody::default()).unwrap();
    let forwarded = upstream.forward(request, Affinity(0)).await.unwrap();
    [own, forwarded.into_body().collect().await.unwrap().to_bytes()]
}

#[tokio::test]
async fn own_and_forwarded_requests_use_each_kind_of_proxy_and_keep_their_identity() {
    let lifecycle = Lifecycle::new();
    let server = TestServer::start(&lifecycle, ServerProtocol::Http2, |request| async move {
        assert!(!request.headers().contains_key(header::PROXY_AUTHORIZATION));
        Ok(text(request.extensions().get::<Peer>().unwrap().has_certificate.to_string()))
    })
    .await;
    let proxy_tls = ServerTls::self_signed().unwrap();
    let ca = TestFile::new(&format!("{}{}", server.authority.ca_pem, proxy_tls.ca_pem.as_deref().unwrap()));
    let pair = TestFile::new(&format!("{}{}", server.authority.client_pem, server.authority.client_key_pem));
    let user = json!({"client-certificate": pair.path, "client-key": pair.path});
    for (scheme, refusal) in [("http", "407"), ("https", "407"), ("socks5", "credentials not accepted")] {
        let tls = (scheme == "https").then(|| TlsAcceptor::from(Arc::clone(&proxy_tls.config)));
        let proxy = TestProxy::start(&lifecycle, server.address, tls).await;
        let cluster = |password: &str| {
            json!({
                "server": format!("https://{SERVER}"), "tls-server-name": "127.0.0.1",
                "certificate-authority": ca.path, "proxy-url": format!("{scheme}://bob:{password}@{}", proxy.address),
            })
        };
        let upstream = load(&lifecycle, &cluster("p%40ss"), &user).await;
        assert_eq!(responses(&upstream).await, ["true", "false"], "{scheme}");
        let asked = proxy.asked.lock().unwrap().clone();
        assert!(asked.len() >= 2 && asked.iter().all(|address| address == SERVER), "{scheme}: {asked:?}");

        let refused = load(&lifecycle, &cluster("canary"), &user).await;
        let error = refused.instances()[0].connect(Role::Feed).await.unwrap_err();
        let cause = error.source().unwrap().to_string();
        assert!(cause.contains(&format!("{} from proxy-url", proxy.address)), "{cause}");
        assert!(cause.contains(refusal) && !format!("{error:?}").contains("canary"), "{error:?}");
    }
}

#[tokio::test]
async fn an_http_proxy_gets_the_requests_for_a_plain_server_in_absolute_form() {
    let lifecycle = Lifecycle::new();
    let proxy = TestServer::start(&lifecycle, ServerProtocol::Plain, |request| async move {
        Ok(text(format!("{} {:?}", request.uri(), request.headers()[header::PROXY_AUTHORIZATION] == BOB)))
    })
    .await;
    let proxy_url = format!("http://bob:p%40ss@{}", proxy.address);
    let cluster = json!({"server": format!("http://{SERVER}/base"), "proxy-url": proxy_url});
    let upstream = load(&lifecycle, &cluster, &json!({})).await;
    assert_eq!(responses(&upstream).await, ["http://api.invalid:6443/base/api true"; 2]);
}
