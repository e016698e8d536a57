//! The header `Weir-Upstream`, which tells `weir bench` whether a weir on loopback leads to another machine.

use std::time::Duration;

use http::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::timeout;
use weir_upstream::Upstream;

use super::{ANSWERED_BY, PeerAddress};

const WEIR_UPSTREAM: HeaderName = HeaderName::from_static("weir-upstream");

/// An upstream whose name takes longer to resolve counts as remote.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);

/// Sets the header in upstream's response to `/version`.
///
/// Only a client on loopback gets it. For any other, the way to the apiserver leaves the machine in any case.
pub(super) async fn set_header(upstream: &Upstream, peer: Option<PeerAddress>, headers: &mut HeaderMap) {
    let is_local_client = peer.is_some_and(|PeerAddress(address)| address.to_canonical().is_loopback());
    if !is_local_client {
        headers.remove(WEIR_UPSTREAM);
        return;
    }
    let is_local_upstream = timeout(LOOKUP_TIMEOUT, upstream.is_loopback()).await.unwrap_or(false);
    let is_from_another_weir = headers.contains_key(ANSWERED_BY);
    if is_local_upstream && is_from_another_weir {
        // Only that weir knows where the apiserver is.
        return;
    }
    let value = if is_local_upstream { "loopback" } else { "remote" };
    headers.insert(WEIR_UPSTREAM, HeaderValue::from_static(value));
}

#[cfg(test)]
mod tests {
    use weir_daemon::Lifecycle;
    use weir_upstream::{Origin, UpstreamOptions};

    use super::*;

    /// No connection is opened to any of these addresses.
    #[tokio::test]
    async fn loopback_is_claimed_only_if_every_hop_is_on_loopback() {
        const HERE: &str = "127.0.0.1";
        const AWAY: &str = "192.0.2.1";
        let apiserver = [].as_slice();
        let silent_weir = [(ANSWERED_BY, "passed")].as_slice();
        let local_weir = [(ANSWERED_BY, "passed"), ("weir-upstream", "loopback")].as_slice();
        let remote_weir = [(ANSWERED_BY, "passed"), ("weir-upstream", "remote")].as_slice();
        for (client, server, received, expected) in [
            (HERE, HERE, apiserver, Some("loopback")),
            ("::ffff:127.0.0.1", HERE, local_weir, Some("loopback")),
            (HERE, HERE, remote_weir, Some("remote")),
            (HERE, HERE, silent_weir, None),
            (HERE, AWAY, apiserver, Some("remote")),
            (HERE, AWAY, local_weir, Some("remote")),
            (AWAY, HERE, local_weir, None),
        ] {
            let urls = vec![format!("https://{server}").parse().unwrap()];
            let options = UpstreamOptions::new(Origin::Nothing, urls);
            let upstream = Upstream::load(options, &Lifecycle::new()).await.unwrap();
            let mut headers = HeaderMap::new();
            for &(name, value) in received {
                headers.insert(name, HeaderValue::from_static(value));
            }
            set_header(&upstream, Some(PeerAddress(client.parse().unwrap())), &mut headers).await;
            let told = headers.get(WEIR_UPSTREAM).map(|value| value.to_str().unwrap());
            assert_eq!(told, expected, "{client} to {server}, which sent {received:?}");
        }
    }
}
