//! Sends every shard node the same report of this proxy's readers.

use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, timeout};
use weir_daemon::aligned_interval;
use weir_proto::{DEMAND_INTERVAL, DemandReport};

use super::Peers;
use super::peer::Peer;

/// A new mirror can fill a node within seconds, so its demand has to arrive sooner.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

impl Peers {
    pub(super) async fn report_demand(&self) -> Infallible {
        let mut report = DemandReport { proxy: rand::random(), mirrors: self.readers.all() };
        let mut sent_at = Instant::now();
        let mut receivers = 0;
        let mut checks = aligned_interval(CHECK_INTERVAL);
        loop {
            checks.tick().await;
            let mirrors = self.readers.all();
            let peers = self.all();
            let peers: Vec<_> = peers.iter().filter(|peer| peer.is_up()).collect();
            // A node that has just started loads all its mirrors.
            let has_same_peers = std::mem::replace(&mut receivers, peers.len()) == peers.len();
            if mirrors.is_empty()
                || (has_same_peers && mirrors == report.mirrors && sent_at.elapsed() < DEMAND_INTERVAL)
            {
                continue;
            }
            report.mirrors = mirrors;
            sent_at = Instant::now();
            let calls: Vec<_> = peers.iter().map(|peer| send(peer, &report)).collect();
            // The next report replaces one that is lost.
            let _ = timeout(DEMAND_INTERVAL / 2, join_all(calls)).await;
        }
    }
}

async fn send(peer: &Peer, report: &DemandReport) -> Option<()> {
    peer.bulk().await.ok()?.window(report.to_request()).await.ok().map(drop)
}
