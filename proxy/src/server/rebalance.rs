//! Picks the requests that end their connection, so that clients spread over new proxies.
//!
//! By default only Go's clients get a GOAWAY, because older JDKs and httpx fail the request that meets one.
//!
//! weir does not limit a connection's age instead. After a GOAWAY, open watches stay on the old connection
//! and new watches use a new connection, so a client that only watches would end up with one connection per
//! watch.

use http::header::USER_AGENT;
use http::{Request, Version};

/// The default for the share of requests that end their connection.
const DEFAULT_CHANCE: f64 = 0.001;

/// The requests that get GOAWAY, or over HTTP/1.1 `Connection: close`.
#[derive(Clone, Copy, Debug)]
pub(super) enum Rebalancing {
    /// GOAWAY goes only to Go's clients. Older JDKs and httpx fail the request that meets one.
    Default,
    /// Any request, with this chance.
    Chance(f64),
}

impl Rebalancing {
    pub(super) fn picks<B>(self, request: &Request<B>) -> bool {
        match self {
            Self::Chance(chance) => chance > 0.0 && rand::random_bool(chance),
            Self::Default => rand::random_bool(DEFAULT_CHANCE) && survives(request),
        }
    }
}

fn survives<B>(request: &Request<B>) -> bool {
    let agent = request.headers().get(USER_AGENT).and_then(|agent| agent.to_str().ok()).unwrap_or_default();
    request.version() != Version::HTTP_2
        || agent.contains(") kubernetes/")
        || agent.starts_with("Go-http-client/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn by_default_only_go_gets_goaway() {
        for (version, agent, expected) in [
            (Version::HTTP_2, "kubelet/v1.36.0 (linux/amd64) kubernetes/abcdef0", true),
            (Version::HTTP_2, "Go-http-client/2.0", true),
            (Version::HTTP_2, "Java-http-client/17.0.15", false),
            (Version::HTTP_2, "fabric8-kubernetes/7.0 Go-http-client/2.0", false),
            (Version::HTTP_2, "", false),
            (Version::HTTP_11, "python-httpx/0.28.1", true),
        ] {
            let request = Request::builder().version(version).header(USER_AGENT, agent).body(()).unwrap();
            assert_eq!((0..50_000).any(|_| Rebalancing::Default.picks(&request)), expected, "{agent}");
            assert!(Rebalancing::Chance(1.0).picks(&request) && !Rebalancing::Chance(0.0).picks(&request));
        }
    }
}
