//! Tests of discovery against scripted apiservers, one update at a time.

use std::sync::Mutex;

use base64::{Engine, engine::general_purpose::STANDARD};
use hyper::body::Incoming;
use serde_json::{Value, json};

use super::*;
use crate::{
    kubeconfig::Origin,
    testing::{Authority, ServerProtocol, TestFile, TestServer, kubeconfig, text},
};

/// Apiservers that return the same slices. The first is the kubeconfig's server.
struct Cluster {
    lifecycle: Lifecycle,
    servers: Vec<TestServer>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// `None` forbids the list.
    listed: Option<Vec<SocketAddr>>,
    /// The indexes of the servers that break every request.
    broken: Vec<usize>,
}

fn slice(address: &SocketAddr, conditions: &Value) -> Value {
    json!({
        "addressType": "IPv4",
        "ports": [{"name": "https", "port": address.port()}],
        "endpoints": [{"addresses": [address.ip()], "conditions": conditions}],
    })
}

impl Cluster {
    /// Starts one server for each certificate name.
    async fn start(names: &[&str]) -> Self {
        let mut cluster = Self { lifecycle: Lifecycle::new(), servers: Vec::new(), state: Arc::default() };
        for (index, name) in names.iter().enumerate() {
            let state = Arc::clone(&cluster.state);
            let respond = move |_: Request<Incoming>| {
                let state = state.lock().unwrap();
                let items = state.listed.iter().flatten().map(|address| slice(address, &json!({})));
                let mut response = text(json!({"items": items.collect::<Vec<_>>()}).to_string());
                if state.listed.is_none() {
                    *response.status_mut() = StatusCode::FORBIDDEN;
                }
                let is_broken = state.broken.contains(&index);
                std::future::ready(if is_broken { Err("broken".into()) } else { Ok(response) })
            };
            let authority = Authority::for_server(name, &["h2"]);
            let server =
                TestServer::start_with(&cluster.lifecycle, ServerProtocol::Http2, authority, respond);
            cluster.servers.push(server.await);
        }
        cluster
    }

    fn set(&self, listed: Option<&[usize]>, broken: &[usize]) {
        let listed = listed.map(|listed| listed.iter().map(|&index| self.servers[index].address).collect());
        *self.state.lock().unwrap() = State { listed, broken: broken.to_vec() };
    }

    fn kubeconfig(&self) -> (TestFile, UpstreamOptions) {
        let cas: String = self.servers.iter().map(|server| server.authority.ca_pem.as_str()).collect();
        let server = self.servers[0].url().to_string();
        let cluster = json!({"server": server, "certificate-authority-data": STANDARD.encode(cas)});
        let file = TestFile::new(&kubeconfig(&cluster, &json!({})));
        let origin = Origin::Kubeconfig { path: Some(file.path.clone()), context: None };
        (file, UpstreamOptions::new(origin, Vec::new()))
    }

    /// The indexes of the servers that are instances.
    fn used_by(&self, upstream: &Upstream) -> Vec<usize> {
        let instances = upstream.instances();
        let is_used =
            |server: &TestServer| instances.iter().any(|used| used.name() == server.address.to_string());
        (0..self.servers.len()).filter(|&index| is_used(&self.servers[index])).collect()
    }
}

#[tokio::test]
async fn an_address_needs_the_name_of_the_server_or_of_the_service() {
    let cluster = Cluster::start(&["127.0.0.1", "127.0.0.1", SERVICE_NAME, "other.example"]).await;
    cluster.set(Some(&[1, 2, 3]), &[]);
    let (_file, options) = cluster.kubeconfig();
    let upstream = Upstream::load_and_discover(options, &cluster.lifecycle).await.unwrap();
    assert_eq!(cluster.used_by(&upstream), [1, 2]);
    for instance in upstream.instances().iter() {
        instance.connect(Role::Feed).await.unwrap();
    }
    upstream.connect_by_service_name(cluster.servers[2].address).await.unwrap();
    let error = upstream.connect_by_service_name(cluster.servers[1].address).await.unwrap_err();
    assert!(matches!(error, ConnectError::Tls { .. }), "{error}");
}

#[tokio::test]
async fn the_instances_follow_the_slices_and_the_server_stands_in() {
    let cluster = Cluster::start(&["127.0.0.1"; 4]).await;
    let (_file, options) = cluster.kubeconfig();
    let (upstream, server) = Upstream::load_unresolved(options, &cluster.lifecycle).await.unwrap();
    let mut discovery = Discovery::new(&upstream, server.unwrap());
    let mut step = async |what: &str, listed: Option<&[usize]>, broken: &[usize], expected: &[usize]| {
        cluster.set(listed, broken);
        discovery.update(&upstream).await;
        assert_eq!(cluster.used_by(&upstream), expected, "{what}");
    };
    step("the list is forbidden", None, &[], &[0]).await;
    step("no address has ever responded", Some(&[1, 2]), &[1, 2], &[0]).await;
    step("one responds", Some(&[1, 2]), &[2], &[1]).await;
    step("both respond", Some(&[1, 2]), &[], &[1, 2]).await;
    step("one restarts", Some(&[1, 2]), &[1], &[1, 2]).await;
    step("the list fails", None, &[], &[1, 2]).await;
    step("everything is down", Some(&[1, 2]), &[0, 1, 2], &[1, 2]).await;
    step("only the server responds", Some(&[1, 2]), &[1, 2], &[0]).await;
    step("they are back", Some(&[1, 2]), &[], &[1, 2]).await;
    step("one is replaced while the server is down", Some(&[2, 3]), &[0], &[2, 3]).await;
    step("all have moved", Some(&[1]), &[2, 3], &[1]).await;
    step("the slices are empty", Some(&[]), &[], &[0]).await;
}

#[test]
fn only_ready_endpoints_with_an_address_and_a_port_count() {
    let at = |address: &str, conditions: Value| slice(&address.parse().unwrap(), &conditions);
    let items = json!([
        at("192.0.2.2:6443", json!({"ready": true})),
        at("192.0.2.1:443", json!({})),
        at("192.0.2.1:443", json!({})),
        at("192.0.2.3:6443", json!({"ready": false})),
        {"addressType": "IPv4", "ports": null, "endpoints": null},
        {"addressType": "FQDN", "ports": [{"name": "https", "port": 1}], "endpoints": [{"addresses": ["a.example"]}]},
        {"addressType": "IPv4", "ports": [{"name": "https", "port": -1}], "endpoints": [{"addresses": ["192.0.2.4"]}]},
    ]);
    let addresses = ready_addresses(&serde_json::from_value::<Vec<_>>(items).unwrap());
    assert_eq!(addresses, ["192.0.2.1:443".parse().unwrap(), "192.0.2.2:6443".parse().unwrap()]);
}
