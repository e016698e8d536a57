//! Decides `/readyz?serving`, and sends the clients of a process that is cut off elsewhere.
//!
//! A process cannot tell whether it is cut off or the apiserver is down. Its Service can: during an outage no kubelet
//! reports the pod as unready, so clients whose connections end come back to weir.
//!
//! The difference matters because a client moves to another process only when its connection ends. A process
//! that is cut off should send its clients away. In an outage it should keep them, since only this process
//! has the cached decisions with which their reads can go on.
//!
//! A process that has lost the apiservers, and then gets no new connection for `PATIENCE`, therefore ends its
//! connections in growing rounds. It stops as soon as a client connects or an apiserver responds, and starts
//! again once no client has connected for twice as long as before. It ends connections only while
//! `/readyz?serving` is being probed.

use std::time::{Duration, SystemTime};

use tokio::time::Instant;
use tracing::{info, warn};
use weir_daemon::clients::ClientTls;
use weir_daemon::readiness::Check;
use weir_daemon::tls::Certificate;
use weir_daemon::{Readiness, aligned_interval};
use weir_upstream::Upstream;

use super::Server;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The process is unready once no apiserver has responded for this long.
const MAX_SILENCE: Duration = Duration::from_secs(20);
/// The time that a kubelet and kube-proxy need to take an unready pod out of its Service.
const PATIENCE: Duration = Duration::from_secs(10);
/// How long a client may take to connect again.
const CONNECT_TIME: Duration = Duration::from_secs(3);
/// How many connections end in each round. In an outage, each comes back to this one of three pods with a chance of
/// a third, so the last round is reached by mistake once in 190,000 times.
const ROUNDS: [usize; 5] = [2, 4, 8, 16, usize::MAX];

impl Server {
    /// Sets the checks of `/readyz?serving` now. The future keeps them current and never ends.
    pub fn follow_serving(
        &self,
        upstream: Upstream,
        tls: Option<ClientTls>,
        readiness: Readiness,
    ) -> impl Future<Output = ()> + use<> {
        let connections = self.connections.clone();
        readiness.set_serving_checks(checks(&upstream, tls.as_ref()));
        async move {
            let mut shedding: Option<Shedding> = None;
            let mut ticks = aligned_interval(CHECK_INTERVAL);
            loop {
                ticks.tick().await;
                readiness.set_serving_checks(checks(&upstream, tls.as_ref()));
                let now = Instant::now();
                if !(readiness.is_serving_probed() && is_lost(&upstream)) {
                    shedding = None;
                    continue;
                }
                let shedding = shedding.get_or_insert_with(|| {
                    warn!("no apiserver responds; /readyz?serving fails until one does");
                    Shedding::new(connections.arrivals(), now)
                });
                let ended =
                    shedding.due(connections.arrivals(), now).map_or(0, |count| connections.end(count));
                if ended > 0 {
                    info!(connections = ended, "ended connections, so that their clients can go elsewhere");
                }
            }
        }
    }
}

fn is_lost(upstream: &Upstream) -> bool {
    upstream.silent_for() >= MAX_SILENCE
}

fn checks(upstream: &Upstream, tls: Option<&ClientTls>) -> Vec<Check> {
    let is_reachable = upstream.has_responded() && !is_lost(upstream);
    let chain = tls.map_or_default(ClientTls::serving_chain);
    let leaf = chain.first().and_then(|leaf| Certificate::parse(leaf));
    let is_valid =
        leaf.is_none_or(|leaf| (leaf.not_before()..=leaf.not_after()).contains(&SystemTime::now()));
    vec![
        Check { name: "apiserver reachable".into(), holds: is_reachable },
        Check { name: "serving certificate valid".into(), holds: is_valid },
    ]
}

/// Ends more and more connections while no new one arrives.
struct Shedding {
    arrivals: u64,
    /// The time without an arrival before the first round. It doubles whenever clients have come back.
    quiet: Duration,
    rounds: usize,
    next_round: Instant,
}

impl Shedding {
    fn new(arrivals: u64, now: Instant) -> Self {
        Self { arrivals, quiet: PATIENCE, rounds: 0, next_round: now + PATIENCE }
    }

    /// The number of connections to end now.
    fn due(&mut self, arrivals: u64, now: Instant) -> Option<usize> {
        if arrivals != self.arrivals {
            let quiet = if self.rounds > 0 { (2 * self.quiet).min(32 * PATIENCE) } else { self.quiet };
            *self = Self { arrivals, quiet, rounds: 0, next_round: now + quiet };
        }
        if now < self.next_round {
            return None;
        }
        let count = *ROUNDS.get(self.rounds)?;
        self.rounds += 1;
        self.next_round = now + CONNECT_TIME;
        Some(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The second and the size of each round in ten minutes. `arrive` gets the second and the last one's round.
    fn rounds(arrive: impl Fn(u64, Option<usize>) -> bool) -> Vec<(u64, usize)> {
        let start = Instant::now();
        let mut shedding = Shedding::new(0, start);
        let mut arrivals = 0;
        let mut ended = None;
        let step = |second| {
            arrivals += u64::from(arrive(second, ended));
            ended = shedding.due(arrivals, start + Duration::from_secs(second));
            Some((second, ended?))
        };
        (0..600).filter_map(step).collect()
    }

    #[test]
    fn all_connections_end_once_the_service_sends_no_new_ones() {
        assert_eq!(rounds(|second, _| second <= 6), [(16, 2), (19, 4), (22, 8), (25, 16), (28, usize::MAX)]);
    }

    #[test]
    fn few_connections_end_while_their_clients_come_back() {
        assert_eq!(rounds(|_, ended| ended.is_some()), [(10, 2), (31, 2), (72, 2), (153, 2), (314, 2)]);
        assert_eq!(rounds(|second, _| second % 5 == 0), []);
    }
}
