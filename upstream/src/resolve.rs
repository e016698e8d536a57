//! Determines the upstream instances. Each explicit URL is one instance. Otherwise each address of the
//! kubeconfig's server is one, because every apiserver has its own watch cache.
//!
//! A load balancer with a single address counts as one instance, and each new connection may reach a
//! different apiserver.

use std::{io, net::SocketAddr};

use http::{Uri, uri::Authority};
use rustls_pki_types::ServerName;

use crate::{
    egress::{EgressProxy, ProxyProtocol},
    error::LoadError,
    url::unbracketed,
};

/// The address and TLS name of one instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    /// The name used in logs and metrics.
    pub(crate) name: String,
    /// The host, without the brackets of an IPv6 address.
    pub(crate) host: String,
    pub(crate) port: u16,
    /// The address to connect to. If `None`, the host is resolved for each connection.
    pub(crate) pinned: Option<SocketAddr>,
    /// The value of `Host` or `:authority`.
    pub(crate) authority: Authority,
    /// The name that the server's certificate must match; `None` for plain HTTP.
    pub(crate) server_name: Option<ServerName<'static>>,
    /// The prefix of every request path, without a trailing slash.
    pub(crate) base_path: String,
    /// The proxy that leads to the host, and resolves it.
    pub(crate) proxy: Option<EgressProxy>,
}

impl Target {
    /// Parses an upstream URL. `tls_server_name` replaces the host in certificate verification.
    pub(crate) fn new(url: &Uri, tls_server_name: Option<&str>) -> Result<Self, LoadError> {
        let malformed = || LoadError::Url { url: url.clone() };
        let authority = url.authority().cloned().ok_or_else(malformed)?;
        let host = unbracketed(authority.host()).to_owned();
        let (server_name, default_port) = match url.scheme_str() {
            Some("https") => (Some(server_name(tls_server_name.unwrap_or(&host))?), 443),
            Some("http") => (None, 80),
            _ => return Err(malformed()),
        };
        if url.query().is_some() || authority.as_str().contains('@') || host.is_empty() {
            return Err(malformed());
        }
        let port = url.port_u16().unwrap_or(default_port);
        let name = format!("{}:{port}", authority.host());
        let base_path = url.path().trim_end_matches('/').to_owned();
        Ok(Self { name, host, port, pinned: None, authority, server_name, base_path, proxy: None })
    }

    /// The proxy, if it takes the requests themselves instead of a tunnel, as an HTTP proxy does for plain HTTP.
    pub(crate) fn forward_proxy(&self) -> Option<&EgressProxy> {
        self.proxy
            .as_ref()
            .filter(|proxy| self.server_name.is_none() && proxy.protocol != ProxyProtocol::Socks5)
    }

    /// The addresses to connect to.
    pub(crate) async fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        match self.pinned {
            Some(address) => Ok(vec![address]),
            None => Ok(tokio::net::lookup_host((self.host.as_str(), self.port)).await?.collect()),
        }
    }

    /// Whether all its addresses are loopback addresses. Behind a proxy, even 127.0.0.1 may be another machine.
    pub(crate) async fn is_loopback(&self) -> bool {
        if self.proxy.is_some() {
            return false;
        }
        let Ok(addresses) = self.resolve().await else { return false };
        !addresses.is_empty() && addresses.iter().all(|address| address.ip().is_loopback())
    }

    /// Splits the target into one per address. Keeps it whole if there is only one address, or a loopback
    /// address.
    pub(crate) fn split_by_address(self, addresses: &[SocketAddr]) -> Vec<Self> {
        let servers = servers(addresses);
        if servers.len() < 2 || servers.iter().any(|address| address.ip().is_loopback()) {
            return vec![self];
        }
        servers.into_iter().map(|address| self.at(address)).collect()
    }

    /// The target at one address, with its TLS name unchanged.
    pub(crate) fn at(&self, address: SocketAddr) -> Self {
        Self { name: address.to_string(), pinned: Some(address), ..self.clone() }
    }

    /// Whether an apiserver's own address can take this target's place, and be verified.
    pub(crate) fn can_be_bypassed(&self) -> bool {
        self.server_name.is_some() && self.proxy.is_none() && self.base_path.is_empty()
    }
}

fn server_name(name: &str) -> Result<ServerName<'static>, LoadError> {
    ServerName::try_from(name.to_owned()).map_err(|_| LoadError::ServerName { name: name.to_owned() })
}

/// The addresses of one IP family, so that a dual-stack server is not counted twice. Uses the family with
/// more addresses, or IPv4 on a tie because more networks route it.
pub(crate) fn servers(addresses: &[SocketAddr]) -> Vec<SocketAddr> {
    let (mut v4, mut v6): (Vec<_>, Vec<_>) = addresses.iter().partition(|address| address.is_ipv4());
    let servers = if v6.len() > v4.len() { &mut v6 } else { &mut v4 };
    servers.sort_unstable();
    servers.dedup();
    std::mem::take(servers)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn target(url: &str) -> Target {
        Target::new(&url.parse().unwrap(), None).unwrap()
    }

    fn names(target: Target, addresses: &[&str]) -> Vec<String> {
        let addresses: Vec<_> = addresses.iter().map(|address| address.parse().unwrap()).collect();
        target.split_by_address(&addresses).into_iter().map(|target| target.name).collect()
    }

    #[test]
    fn a_url_gives_host_port_name_and_path() {
        let plain = target("http://127.0.0.1:8001");
        assert_eq!((plain.host.as_str(), plain.port, plain.base_path.as_str()), ("127.0.0.1", 8001, ""));
        assert_eq!(plain.server_name, None);
        let deep = target("https://cluster.example/k8s/c-1/");
        assert_eq!((deep.name.as_str(), deep.base_path.as_str()), ("cluster.example:443", "/k8s/c-1"));
        let v6 = target("https://[::1]:6443");
        assert_eq!((v6.host.as_str(), v6.name.as_str()), ("::1", "[::1]:6443"));
        assert_eq!(v6.server_name, Some(ServerName::try_from("::1").unwrap()));
    }

    #[test]
    fn the_tls_server_name_overrides_the_host() {
        let url = "https://10.0.0.1:6443".parse().unwrap();
        let target = Target::new(&url, Some("kubernetes.example")).unwrap();
        assert_eq!(target.server_name, Some(ServerName::try_from("kubernetes.example").unwrap()));
        assert_eq!(target.authority.as_str(), "10.0.0.1:6443");
    }

    #[test]
    fn invalid_urls_and_server_names_are_rejected() {
        for url in ["/path", "localhost", "ftp://host", "https://user@host", "https://host?a=b"] {
            let error = Target::new(&url.parse().unwrap(), None).unwrap_err();
            assert!(matches!(error, LoadError::Url { .. }), "{url}: {error}");
        }
        let error = Target::new(&"https://host".parse().unwrap(), Some("no name")).unwrap_err();
        assert!(matches!(error, LoadError::ServerName { .. }));
    }

    #[test]
    fn each_address_of_a_name_is_an_instance_that_keeps_the_name() {
        let targets = target("https://api.example:6443")
            .split_by_address(&["10.0.0.2:6443".parse().unwrap(), "10.0.0.1:6443".parse().unwrap()]);
        assert_eq!(
            targets.iter().map(|target| target.name.as_str()).collect::<Vec<_>>(),
            ["10.0.0.1:6443", "10.0.0.2:6443"]
        );
        assert!(targets.iter().all(|target| target.authority.as_str() == "api.example:6443"));
        assert!(
            targets
                .iter()
                .all(|target| target.server_name == Some(ServerName::try_from("api.example").unwrap()))
        );
    }

    #[test]
    fn one_address_or_one_server_in_two_families_stays_one_instance() {
        let name = target("https://api.example");
        assert_eq!(names(name.clone(), &["10.0.0.1:443"]), ["api.example:443"]);
        assert_eq!(names(name.clone(), &["10.0.0.1:443", "[fd00::1]:443"]), ["api.example:443"]);
        assert_eq!(names(name.clone(), &[]), ["api.example:443"]);
        assert_eq!(names(name.clone(), &["10.0.0.1:443", "10.0.0.1:443"]), ["api.example:443"]);
        assert_eq!(
            names(name, &["[fd00::1]:443", "[fd00::2]:443", "10.0.0.1:443"]),
            ["[fd00::1]:443", "[fd00::2]:443"]
        );
    }
}
