//! The listeners of a simulated apiserver, as a feed under test reaches them.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::net::{TcpListener, TcpStream};
use weir_daemon::Lifecycle;
use weir_daemon::clients::{ClientTls, ListenerCertificate};
use weir_sim::{Handle, Listen, Sim};
use weir_upstream::{Origin, Upstream, UpstreamOptions};

/// How the feed reaches upstream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topology {
    /// One instance, without TLS.
    Http1,
    /// One instance.
    Http2,
    /// Two instances with an address each.
    TwoInstances,
    /// Two instances behind one address.
    Balanced,
}

/// The running instances.
pub(super) struct Servers {
    sim: Sim,
    tls: Option<ClientTls>,
    addresses: Vec<SocketAddr>,
    handles: Mutex<Vec<Option<Handle>>>,
    /// How many more connections the balancer sends to instance 0 before it uses instance 1.
    to_first: Arc<AtomicUsize>,
}

impl Topology {
    pub(super) fn instances(self) -> usize {
        match self {
            Self::Http1 | Self::Http2 => 1,
            Self::TwoInstances | Self::Balanced => 2,
        }
    }
}

impl Servers {
    pub(super) async fn start(sim: &Sim, topology: Topology, lifecycle: &Lifecycle) -> (Self, Upstream) {
        let tls = (topology != Topology::Http1)
            .then(|| ClientTls::new(ListenerCertificate::Loopback, None).unwrap());
        let mut handles = Vec::new();
        for index in 0..topology.instances() {
            let listen = Listen { listener: None, tls: tls.as_ref().map(ClientTls::config) };
            handles.push(sim.serve(index, listen).await.unwrap());
        }
        let servers = Self {
            sim: sim.clone(),
            tls,
            addresses: handles.iter().map(Handle::addr).collect(),
            handles: Mutex::new(handles.into_iter().map(Some).collect()),
            to_first: Arc::new(AtomicUsize::new(usize::MAX)),
        };
        let addresses = match topology {
            Topology::Balanced => vec![servers.start_balancer(lifecycle).await],
            _ => servers.addresses.clone(),
        };
        let upstream = servers.upstream(&addresses, lifecycle).await;
        (servers, upstream)
    }

    /// Sends GOAWAY on all connections of an instance.
    pub(super) fn go_away(&self, instance: usize) {
        self.handles.lock()[instance].as_ref().unwrap().go_away();
    }

    /// Closes an instance's listener and connections.
    pub(super) async fn stop(&self, instance: usize) {
        let handle = self.handles.lock()[instance].take().unwrap();
        handle.shutdown().await;
    }

    /// Starts a stopped instance at its old address, without a watch history.
    pub(super) async fn start_again(&self, instance: usize) {
        self.sim.instance(instance).restart();
        let listener = Some(TcpListener::bind(self.addresses[instance]).await.unwrap());
        let listen = Listen { listener, tls: self.tls.as_ref().map(ClientTls::config) };
        let handle = self.sim.serve(instance, listen).await.unwrap();
        self.handles.lock()[instance] = Some(handle);
    }

    /// The balancer sends this many more connections to instance 0, and the rest to instance 1.
    pub(super) fn balance_to_first(&self, connections: usize) {
        self.to_first.store(connections, Ordering::Relaxed);
    }

    async fn start_balancer(&self, lifecycle: &Lifecycle) -> SocketAddr {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = listener.local_addr().unwrap();
        let backends = self.addresses.clone();
        let to_first = self.to_first.clone();
        let tasks = lifecycle.clone();
        let accept = async move {
            while let Ok((mut client, _)) = listener.accept().await {
                let left = to_first.load(Ordering::Relaxed);
                to_first.store(left.saturating_sub(1), Ordering::Relaxed);
                let mut backend = TcpStream::connect(backends[usize::from(left == 0)]).await.unwrap();
                client.set_nodelay(true).and(backend.set_nodelay(true)).unwrap();
                tasks.spawn("balanced connection", async move {
                    let _ = tokio::io::copy_bidirectional(&mut client, &mut backend).await;
                });
            }
        };
        let stop = lifecycle.token().clone();
        lifecycle.spawn("balancer", async move {
            stop.run_until_cancelled(accept).await;
        });
        address
    }

    async fn upstream(&self, addresses: &[SocketAddr], lifecycle: &Lifecycle) -> Upstream {
        static COUNT: AtomicUsize = AtomicUsize::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let directory = std::env::temp_dir().join(format!("weir-feed-{}-{number}", std::process::id()));
        std::fs::create_dir_all(&directory).unwrap();
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        let urls: Vec<_> = addresses.iter().map(|address| format!("{scheme}://{address}")).collect();
        let mut cluster = format!("server: \"{}\"", urls[0]);
        if let Some(tls) = &self.tls {
            let ca = directory.join("ca.crt");
            std::fs::write(&ca, tls.ca_pem().unwrap()).unwrap();
            cluster += &format!(", certificate-authority: {ca:?}");
        }
        let kubeconfig = format!(
            "apiVersion: v1\nkind: Config\ncurrent-context: sim\n\
             clusters: [{{name: sim, cluster: {{{cluster}}}}}]\n\
             users: [{{name: sim, user: {{token: admin}}}}]\n\
             contexts: [{{name: sim, context: {{cluster: sim, user: sim}}}}]\n"
        );
        let path = directory.join("kubeconfig");
        std::fs::write(&path, kubeconfig).unwrap();
        let origin = Origin::Kubeconfig { path: Some(path), context: None };
        let urls = urls.iter().map(|url| url.parse().unwrap()).collect();
        let upstream = Upstream::load(UpstreamOptions::new(origin, urls), lifecycle).await.unwrap();
        std::fs::remove_dir_all(directory).unwrap();
        upstream
    }
}
