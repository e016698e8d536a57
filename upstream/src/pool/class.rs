//! Classifies requests by traffic, so that each class has its own connections. A large list delays whatever
//! follows it on a connection, and unread responses fill the connection's buffers. A wrong classification
//! affects only which connections a request uses.

use http::{Method, uri::PathAndQuery};

/// The classes of requests that are isolated from each other.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TrafficClass {
    /// Mutating requests, which complete quickly.
    Writes,
    /// weir's access reviews, for which other requests are waiting.
    Reviews,
    /// Watches.
    Streams,
    /// Logs, proxied requests and other subresources whose bytes a workload writes, in pieces as small as it likes. Each
    /// has an HTTP/2 connection to itself: h2 buffers each unread DATA frame, and ends the whole connection if too
    /// many are small. HTTP/1.1 has no pings, so a load balancer would end a quiet stream.
    Relayed,
    /// Upgrades, and other requests that need an HTTP/1.1 connection.
    Tunnels,
    /// Reads of one object. They are frequent, and leave the large windows to lists.
    Gets,
    /// All other requests, including large lists.
    Reads,
}

/// Subresources that relay a stream with any method.
const STREAMING_SUBRESOURCES: [&str; 5] = ["log", "exec", "attach", "portforward", "proxy"];

/// Subresources whose GET returns one object. Any other may be a stream of an aggregated API.
const OBJECT_SUBRESOURCES: [&str; 2] = ["status", "scale"];

impl TrafficClass {
    /// Classifies a forwarded request.
    pub(crate) fn classify(method: &Method, path: &PathAndQuery) -> Self {
        let is_read = matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS);
        let is_relayed = |name| {
            STREAMING_SUBRESOURCES.contains(&name) || (is_read && !OBJECT_SUBRESOURCES.contains(&name))
        };
        let mut segments = [""; 5];
        segments.iter_mut().zip(after_version(path.path())).for_each(|(slot, segment)| *slot = segment);
        let (name, subresource) = match segments {
            ["watch", ..] => return Self::Streams,
            ["namespaces", name, "", ..] => (name, ""),
            ["namespaces", _, _, name, subresource] | [_, name, subresource, ..] => (name, subresource),
        };
        if !subresource.is_empty() && is_relayed(subresource) {
            Self::Relayed
        } else if is_watch(path.query().unwrap_or_default()) {
            Self::Streams
        } else if is_read && !name.is_empty() {
            Self::Gets
        } else if is_read {
            Self::Reads
        } else {
            Self::Writes
        }
    }
}

/// The segments after the API version; none for a path outside the resource APIs.
fn after_version(path: &str) -> impl Iterator<Item = &str> {
    let mut segments = path.split('/').filter(|segment| !segment.is_empty());
    let skipped = match segments.next() {
        Some("api") => 1,
        Some("apis") => 2,
        _ => usize::MAX,
    };
    segments.skip(skipped)
}

fn is_watch(query: &str) -> bool {
    let mut pairs = query.split('&').map(|pair| pair.split_once('=').unwrap_or((pair, "")));
    pairs.any(|(name, value)| name == "watch" && !["0", "false"].contains(&value))
}

/// Whether a request is a watch, or relays a stream such as a log.
pub fn is_long_running(method: &Method, uri: &http::Uri) -> bool {
    let class = uri.path_and_query().map(|path| TrafficClass::classify(method, path));
    matches!(class, Some(TrafficClass::Streams | TrafficClass::Relayed))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn classify(method: &Method, path: &'static str) -> TrafficClass {
        TrafficClass::classify(method, &PathAndQuery::from_static(path))
    }

    #[test]
    fn a_watch_is_a_stream() {
        for path in [
            "/api/v1/pods?watch=1",
            "/api/v1/pods?limit=1&watch",
            "/apis/apps/v1/deployments?watch=true&resourceVersion=5",
            "/api/v1/watch/pods",
            "/apis/apps/v1/watch/namespaces/a/deployments",
            "/api/v1/namespaces/proxy/pods?watch=1",
        ] {
            assert_eq!(classify(&Method::GET, path), TrafficClass::Streams, "{path}");
        }
    }

    #[test]
    fn the_output_of_a_workload_is_relayed() {
        for path in [
            "/api/v1/namespaces/a/pods/b/log?follow=true",
            "/apis/subresources.example/v1/namespaces/a/machines/b/console",
            "/api/v1/namespaces/a/pods/b/log",
            "/api/v1/nodes/a/proxy/stats",
            "/api/v1/namespaces/a/services/http:b:80/proxy/x/y",
        ] {
            assert_eq!(classify(&Method::GET, path), TrafficClass::Relayed, "{path}");
        }
        assert_eq!(
            classify(&Method::POST, "/api/v1/namespaces/a/pods/b/exec?command=ls"),
            TrafficClass::Relayed
        );
        assert_eq!(classify(&Method::POST, "/api/v1/namespaces/a/pods/b/eviction"), TrafficClass::Writes);
    }

    #[test]
    fn a_read_of_one_object_is_a_get() {
        for path in [
            "/api/v1/namespaces/proxy/pods/log",
            "/api/v1/namespaces/a",
            "/api/v1/nodes/a",
            "/api/v1/nodes/a/status",
        ] {
            assert_eq!(classify(&Method::GET, path), TrafficClass::Gets, "{path}");
            assert_eq!(classify(&Method::DELETE, path), TrafficClass::Writes, "{path}");
        }
    }

    #[test]
    fn all_else_is_a_read_or_a_write() {
        for path in [
            "/api/v1/pods",
            "/api/v1/pods?watch=0",
            "/apis",
            "/",
            "/version",
            "/api/v1/log?a=watch",
            "/api/v1/namespaces/a/pods",
        ] {
            assert_eq!(classify(&Method::GET, path), TrafficClass::Reads, "{path}");
            assert_eq!(classify(&Method::POST, path), TrafficClass::Writes, "{path}");
            assert_eq!(classify(&Method::DELETE, path), TrafficClass::Writes, "{path}");
        }
    }
}
