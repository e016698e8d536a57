//! Fleet workload: a kubelet and two agents on each node, each with its own connection and identity. They start, run
//! steadily, see pods come and go, and restart. Pods are written throughout.

mod credentials;
mod layout;
mod members;
mod objects;
mod pods;

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::{StreamExt as _, stream};
use http::StatusCode;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use self::layout::{MEMBERS_PER_NODE, Member};
use self::members::Collections;
use self::pods::PodLife;
use super::client::LoadClient;
use super::meter::Window;
use super::report::{Figure, Row};
use super::run::{Endpoint, RunError, keep_if_stopped};
use super::schedule::{AchievedFraction, Plan, Rate, Round};
use super::target::Target;
use super::watchers::{Supervisor, SyncMode, WatchHandle, WatchStyle, watch_timeout};

/// Timeout for all clients to sync.
const START_TIMEOUT: Duration = Duration::from_secs(900);
/// The shortest first timeout of a watch, which leaves time for its initial events.
const MIN_FIRST_TIMEOUT: Duration = Duration::from_secs(10);
const MEAN_TIMEOUT_SECONDS: usize = 450;
/// Bounds the wait for mirrors that start on demand.
const WARM_UP_ROUNDS: usize = 10;

/// Settings for a fleet.
#[derive(Clone, Copy, Debug)]
pub struct FleetSettings {
    /// Number of nodes.
    pub nodes: usize,
    /// Pods of 7 KB on each node, besides those of the clients.
    pub pods_per_node: usize,
    /// Length of the steady phase, and of the phase with pod starts.
    pub duration: Duration,
    /// Rate of the writes to pods, in all phases.
    pub writes: Rate,
    /// Rate of the pod starts.
    pub pod_starts: Rate,
    /// Number of clients that start at a time.
    pub starting: usize,
    /// Whether kubelets have node certificates instead of tokens.
    pub has_node_certificates: bool,
}

/// The fleet at one endpoint.
struct Fleet<'a> {
    settings: FleetSettings,
    collections: &'a Collections,
    /// The identity of each member.
    targets: &'a [Target],
    supervisor: Arc<Supervisor>,
    clients: Vec<LoadClient>,
    watchers: Vec<WatchHandle>,
}

impl FleetSettings {
    pub(super) fn part(self, of: u32) -> Self {
        Self { duration: self.duration / of, ..self }
    }

    /// Creates what is missing, and adds a row for each phase.
    pub(super) async fn run(
        self,
        endpoint: &Endpoint,
        round: Round,
        rows: &mut Vec<Row>,
    ) -> Result<(), RunError> {
        endpoint.announce(&round.describe("creating the fleet's objects"));
        Box::pin(objects::create_missing(endpoint, self)).await?;
        let collections = &Collections::read(endpoint).await?;
        endpoint.announce("getting the clients' credentials");
        let targets = &credentials::issue(endpoint, self).await?;
        let fleet = |begin, targets| {
            let supervisor = Supervisor::new(endpoint, begin);
            Fleet {
                settings: self,
                collections,
                targets,
                supervisor,
                clients: Vec::new(),
                watchers: Vec::new(),
            }
        };
        endpoint.announce("warming up with one node");
        let first_node = &targets[..MEMBERS_PER_NODE];
        let begin = match fleet(SyncMode::WatchList, first_node).warm_up().await {
            Err(RunError::Request { source, .. })
                if source.status() == Some(StatusCode::UNPROCESSABLE_ENTITY) =>
            {
                endpoint.target.meter.note(
                    "the server has no streaming lists, so like client-go the clients list and then watch",
                );
                fleet(SyncMode::List, first_node).warm_up().await.map(|()| SyncMode::List)
            }
            warmed => warmed.map(|()| SyncMode::WatchList),
        };
        let mut fleet = fleet(begin?, targets);
        let supervisor = fleet.supervisor.clone();
        let mut mix = collections.background_writes(self.nodes)?;
        let schedule = Plan::steady(self.writes, Duration::MAX).begin(Instant::now());
        let record = |outcome| supervisor.stats.lock().writes.record(outcome);
        let writes = async {
            keep_if_stopped(
                endpoint.run_schedule(schedule, |number, due| mix.write(number, due), record).await,
            )
        };
        tokio::select! {
            measured = Box::pin(fleet.phases(rows)) => measured,
            Err(error) = writes => Err(error),
        }
    }

    /// The wait between two steps of a client: a second, or less in a short run.
    fn pause(self) -> Duration {
        (self.duration / 10).min(Duration::from_secs(1))
    }

    /// The time for which credentials must be valid.
    fn longest_run(self) -> Duration {
        2 * (self.duration + START_TIMEOUT) + Duration::from_secs(600)
    }
}

impl Fleet<'_> {
    async fn phases(&mut self, rows: &mut Vec<Row>) -> Result<(), RunError> {
        let supervisor = self.supervisor.clone();
        let nodes = self.settings.nodes;
        let mut add = |phase: &str, row: Row| {
            rows.push(Row { what: format!("fleet of {nodes} nodes, {phase}"), ..row });
            if supervisor.endpoint.lifecycle.is_stopping() { Err(RunError::Stopped) } else { Ok(()) }
        };
        let announce = |step: &str| supervisor.endpoint.announce(step);
        let seconds = self.settings.duration.as_secs_f64();
        announce(&format!("phase 1 of 4, first start of {} watches", self.watches()));
        add("first start", self.measure_start(staggered_timeout).await?)?;
        sleep(MIN_FIRST_TIMEOUT.min(self.settings.duration)).await;
        announce(&format!("phase 2 of 4, steady for {seconds:.0} s"));
        add("steady", self.measure_steady().await?)?;
        announce(&format!("phase 3 of 4, pod starts for {seconds:.0} s"));
        add("pod starts", self.measure_pod_starts().await?)?;
        announce("phase 4 of 4, restart");
        add("restart", self.measure_start(|_| watch_timeout()).await?)?;
        supervisor.supervise(self.stop()).await
    }

    /// Restarts the clients until their roles are in effect, and weir has loaded the mirrors that they read.
    async fn warm_up(mut self) -> Result<(), RunError> {
        let supervisor = self.supervisor.clone();
        for _ in 0..WARM_UP_ROUNDS {
            supervisor.supervise(self.restart(|_| watch_timeout())).await?;
            let stats = supervisor.stats.lock().take();
            if stats.sources.passed == 0 {
                break;
            }
            sleep(self.settings.pause()).await;
        }
        supervisor.supervise(self.stop()).await
    }

    async fn measure_start(&mut self, first_timeout: fn(usize) -> Duration) -> Result<Row, RunError> {
        let supervisor = self.supervisor.clone();
        let window = Window::open(&supervisor.endpoint).await?;
        supervisor.stats.lock().begin();
        let load = async {
            self.restart(first_timeout).await?;
            // A proxy sends some requests after it has responded.
            sleep(self.settings.pause()).await;
            Ok(())
        };
        keep_if_stopped(supervisor.supervise(load).await)?;
        let mut stats = supervisor.stats.lock().take();
        stats.sync_row(window, self.watches()).await
    }

    async fn measure_steady(&self) -> Result<Row, RunError> {
        let FleetSettings { duration, writes, .. } = self.settings;
        let window = self.for_duration(async { Ok(()) }).await?;
        let mut stats = self.supervisor.stats.lock().take();
        let mut row = stats.delivery_row(window).await?;
        // A write at the edge of the phase may fall outside of it.
        let planned =
            (writes.per_second() * duration.as_secs_f64() - 1.0).floor().max(0.0) * MEMBERS_PER_NODE as f64;
        row.planned_rate = Some(writes.per_second() * MEMBERS_PER_NODE as f64);
        row.set_achieved(AchievedFraction(if planned > 0.0 {
            (row.count as f64 / planned).min(1.0)
        } else {
            1.0
        }));
        Ok(row)
    }

    async fn measure_pod_starts(&self) -> Result<Row, RunError> {
        let FleetSettings { nodes, duration, pod_starts, .. } = self.settings;
        let pause = self.settings.pause();
        let plan = Plan::steady(pod_starts, duration.saturating_sub(PodLife::duration(pause)));
        let live = |number: u64, _| {
            let node = number as usize % nodes;
            let kubelet = self.clients[node * MEMBERS_PER_NODE].clone();
            let life = PodLife {
                supervisor: self.supervisor.clone(),
                collections: self.collections.clone(),
                kubelet,
                node,
                pause,
            };
            Box::pin(life.run())
        };
        let mut lived = 0_u32;
        let record = |has_lived: bool| lived += u32::from(has_lived);
        let load =
            async { self.supervisor.endpoint.run_schedule(plan.begin(Instant::now()), live, record).await };
        let window = self.for_duration(load).await?;
        let mut stats = self.supervisor.stats.lock().take();
        let mut row = Row { unit: "reads", ..stats.read_row(window).await? };
        row.set_achieved(AchievedFraction(f64::from(lived) / plan.begin(Instant::now()).len() as f64));
        row.figures.extend([
            Figure { what: "pods", value: lived.into() },
            Figure { what: "delivery p99 ms", value: stats.deliveries.latency.percentiles().p99 },
        ]);
        Ok(row)
    }

    /// Begins a phase, runs `load`, and waits for the end of the phase and for the delivery of its writes.
    async fn for_duration(
        &self,
        load: impl Future<Output = Result<(), RunError>>,
    ) -> Result<Window<'_>, RunError> {
        let window = Window::open(&self.supervisor.endpoint).await?;
        self.supervisor.stats.lock().begin();
        let end = Instant::now() + self.settings.duration;
        let phase = async {
            load.await?;
            sleep_until(end).await;
            self.collections.pods.settled().await;
            self.supervisor.catch_up(&self.watchers).await
        };
        keep_if_stopped(self.supervisor.supervise(phase).await).map(|()| window)
    }

    fn watches(&self) -> usize {
        Member::nth(self.targets.len()).first_watch()
    }

    /// Stops the running clients, starts all on new connections, and waits until they are in sync.
    async fn restart(&mut self, first_timeout: fn(usize) -> Duration) -> Result<(), RunError> {
        self.stop().await?;
        let supervisor = &self.supervisor;
        self.clients =
            self.targets.iter().map(|target| members::client(&supervisor.endpoint, target)).collect();
        let since = Instant::now();
        let starts = stream::iter(0..self.clients.len()).map(|number| {
            let member = Member::nth(number);
            let watches = self
                .collections
                .watches(member, &self.clients[number])
                .into_iter()
                .zip(member.first_watch()..);
            join_all(watches.map(|(watch, index)| {
                supervisor.start(watch, WatchStyle::ClientGo { first_timeout: first_timeout(index) }, since)
            }))
        });
        let synced = timeout(START_TIMEOUT, starts.buffer_unordered(self.settings.starting).concat()).await;
        self.watchers =
            synced.map_err(|_| supervisor.stats.lock().sync_timeout(self.watches(), START_TIMEOUT))?;
        Ok(())
    }

    async fn stop(&mut self) -> Result<(), RunError> {
        self.supervisor.catch_up(&self.watchers).await?;
        WatchHandle::finish_all(std::mem::take(&mut self.watchers)).await;
        for client in self.clients.drain(..) {
            client.disconnect();
        }
        Ok(())
    }
}

/// Spreads the first timeouts over the mean timeout, so that even a short run has the renewals of an old fleet.
fn staggered_timeout(watch: usize) -> Duration {
    const STRIDE: usize = 7; // coprime to the mean
    MIN_FIRST_TIMEOUT + Duration::from_secs((watch * STRIDE % MEAN_TIMEOUT_SECONDS) as u64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn staggered_watches_are_renewed_at_the_mean_rate() {
        for minute in [10..70, 120..180] {
            let renewed =
                (0..25_000).filter(|watch| minute.contains(&staggered_timeout(*watch).as_secs())).count();
            assert!(renewed.abs_diff(25_000 * 60 / 450) < 33, "{renewed}");
        }
    }
}
