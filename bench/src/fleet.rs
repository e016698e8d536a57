//! Fleet workload: a kubelet, a kube-proxy and agents on each node, each with its own connection and identity. They
//! start, run steadily, see pods come and go, and restart. Pods are written throughout. `node` has their requests.
//!
//! The default shape is that of the load test of `ClusterLoader2`. A newer test of 5,000 nodes has a sixth of
//! its Services. `make test-long JOB=whole-fleet` compares the fleet with hollow nodes of the same shape.
//! These were the fleet's errors in one run with weir 0.6.0, 24 nodes of 12 pods and Kubernetes 1.37, on two
//! cores that other tests shared:
//!
//! | | directly | through weir |
//! |---|---|---|
//! | requests in a start or a restart | -3.0 % | -3.0 % |
//! | requests in the steady phase | -3.4 % | -1.4 % |
//! | requests for each pod that starts and ends | +0.3 % | +2.5 % |
//! | the apiserver's CPU time in the restart | -13 % | -8 % |

mod credentials;
mod layout;
mod members;
mod objects;
mod pods;
mod roles;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt as _, StreamExt as _, stream};
use http::StatusCode;
use tokio::time::{Instant, sleep, sleep_until, timeout};

pub use self::layout::FleetShape;
use self::layout::Program;
use self::members::{Collections, RunningMember, Start};
use self::pods::PodLife;
use crate::meter::Window;
use crate::node::NodeClient;
use crate::report::{Figure, Row};
use crate::run::{Endpoint, RunError, keep_if_stopped};
use crate::schedule::{AchievedFraction, Plan, Rate, Round};
use crate::target::Target;
use crate::watchers::{MIN_FIRST_TIMEOUT, PhaseStats, Stagger, Supervisor, SyncMode, WatchHandle};

/// Timeout for all clients to sync, after the last one was due to start.
const START_TIMEOUT: Duration = Duration::from_secs(900);
/// A client's requests at a time, besides its watches of mounted objects.
const OTHER_STREAMS: usize = 16;
/// Bounds the wait for mirrors that start on demand.
const WARM_UP_ROUNDS: usize = 10;

/// Settings for a fleet.
#[derive(Clone, Copy, Debug)]
pub struct FleetSettings {
    /// The numbers of clients and objects.
    pub shape: FleetShape,
    /// Length of the steady phase, and of the phase with pod starts.
    pub duration: Duration,
    /// Rate of the writes to pods, in all phases.
    pub writes: Rate,
    /// Rate of the pod starts.
    pub pod_starts: Rate,
    /// The time over which the nodes start, one after another.
    pub restart_over: Duration,
    /// Number of clients that start at a time.
    pub starting: usize,
    /// Whether kubelets have node certificates instead of tokens.
    pub has_node_certificates: bool,
}

/// The fleet at one endpoint.
struct Fleet<'a> {
    settings: FleetSettings,
    collections: Arc<Collections>,
    /// The identity of each member.
    targets: &'a [Target],
    supervisor: Arc<Supervisor>,
    /// In the order of `targets`, and without their watchers.
    members: Vec<RunningMember>,
    watchers: Vec<WatchHandle>,
}

impl FleetSettings {
    pub(crate) fn part(self, of: u32) -> Self {
        Self { duration: self.duration / of, ..self }
    }

    /// Creates what is missing, and adds a row for each phase.
    pub(crate) async fn run(
        self,
        endpoint: &Endpoint,
        round: Round,
        rows: &mut Vec<Row>,
    ) -> Result<(), RunError> {
        endpoint.announce(&round.describe("creating the fleet's objects"));
        objects::create_missing(endpoint, self.shape).boxed().await?;
        let collections = Arc::new(Collections::read(endpoint, self.shape).boxed().await?);
        endpoint.announce("getting the clients' credentials");
        let targets = &credentials::issue(endpoint, self).await?;
        let fleet = |begin, targets| {
            let supervisor = Supervisor::new(endpoint, begin);
            Fleet {
                settings: self,
                collections: collections.clone(),
                targets,
                supervisor,
                members: Vec::new(),
                watchers: Vec::new(),
            }
        };
        endpoint.announce("warming up with one node");
        let first_node = &targets[..self.shape.programs().count()];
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
        let mut mix = collections.background_writes()?;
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
        2 * (self.duration + self.restart_over + START_TIMEOUT) + Duration::from_secs(600)
    }

    /// The most requests that a program has open at a time.
    fn streams(self, program: Program) -> usize {
        if program != Program::Kubelet {
            return OTHER_STREAMS;
        }
        let FleetShape { nodes, pods_per_node, namespaces, .. } = self.shape;
        let passing =
            self.pod_starts.per_second() * PodLife::duration(self.pause()).as_secs_f64() / nodes as f64;
        let pods = pods_per_node + passing.ceil() as usize;
        OTHER_STREAMS + 2 * pods + pods.min(namespaces)
    }
}

impl Fleet<'_> {
    async fn phases(&mut self, rows: &mut Vec<Row>) -> Result<(), RunError> {
        let supervisor = self.supervisor.clone();
        let nodes = self.settings.shape.nodes;
        let mut add = |phase: &str, row: Row| {
            rows.push(Row { what: format!("fleet of {nodes} nodes, {phase}"), ..row });
            if supervisor.endpoint.lifecycle.is_stopping() { Err(RunError::Stopped) } else { Ok(()) }
        };
        let announce = |step: &str| supervisor.endpoint.announce(step);
        let seconds = self.settings.duration.as_secs_f64();
        announce(&format!("phase 1 of 4, first start of {nodes} nodes"));
        add("first start", self.measure_start(&Start::First(Stagger::default())).await?)?;
        sleep(MIN_FIRST_TIMEOUT.min(self.settings.duration)).await;
        announce(&format!("phase 2 of 4, steady for {seconds:.0} s"));
        add("steady", self.measure_steady().await?)?;
        announce(&format!("phase 3 of 4, pod starts for {seconds:.0} s"));
        add("pod starts", self.measure_pod_starts().await?)?;
        announce("phase 4 of 4, restart");
        add("restart", self.measure_start(&Start::Again).await?)?;
        supervisor.supervise(self.stop()).await
    }

    /// Restarts the clients until their roles are in effect, and weir has loaded the mirrors that they read.
    async fn warm_up(mut self) -> Result<(), RunError> {
        let supervisor = self.supervisor.clone();
        for _ in 0..WARM_UP_ROUNDS {
            supervisor.supervise(self.restart(&Start::WarmUp)).await?;
            let stats = supervisor.stats.lock().take();
            if stats.sources.passed == 0 {
                break;
            }
            sleep(self.settings.pause()).await;
        }
        supervisor.supervise(self.stop()).await
    }

    async fn measure_start(&mut self, start: &Start) -> Result<Row, RunError> {
        let supervisor = self.supervisor.clone();
        keep_if_stopped(supervisor.supervise(self.stop()).await)?;
        let window = Window::open(&supervisor.endpoint).await?;
        supervisor.stats.lock().begin();
        let began = Instant::now();
        let mut took = None;
        let load = async {
            self.restart(start).await?;
            took = Some(began.elapsed());
            // A proxy sends some requests after it has responded.
            sleep(self.settings.pause()).await;
            Ok(())
        };
        keep_if_stopped(supervisor.supervise(load).await)?;
        let mut stats = supervisor.stats.lock().take();
        let mut row = Row { unit: "informers", ..stats.read_row(window).await? };
        let informers: usize = self.members.iter().map(|member| member.informers).sum();
        row.set_achieved(AchievedFraction(if took.is_some() {
            row.count as f64 / informers as f64
        } else {
            0.0
        }));
        row.seconds = took.map_or(row.seconds, |took| took.as_secs_f64());
        row.figures.push(Figure { what: "all in sync after s", value: row.seconds });
        Ok(with_node_requests(row, &stats))
    }

    async fn measure_steady(&self) -> Result<Row, RunError> {
        let FleetSettings { shape, duration, writes, .. } = self.settings;
        let window = self.for_duration(async { Ok(()) }).await?;
        let mut stats = self.supervisor.stats.lock().take();
        let mut row = stats.delivery_row(window).await?;
        // A node's kubelet and its agents watch its pods.
        let watchers = (1 + shape.agents) as f64;
        // A write at the edge of the phase may fall outside of it.
        let planned = (writes.per_second() * duration.as_secs_f64() - 1.0).floor().max(0.0) * watchers;
        row.planned_rate = Some(writes.per_second() * watchers);
        row.set_achieved(AchievedFraction(if planned > 0.0 {
            (row.count as f64 / planned).min(1.0)
        } else {
            1.0
        }));
        Ok(with_node_requests(row, &stats))
    }

    async fn measure_pod_starts(&self) -> Result<Row, RunError> {
        let FleetSettings { shape, duration, pod_starts, .. } = self.settings;
        let pause = self.settings.pause();
        let plan = Plan::steady(pod_starts, duration.saturating_sub(PodLife::duration(pause)));
        let live = |number: u64, _| {
            let node = number as usize % shape.nodes;
            let client = &self.members[node * shape.programs().count()].client;
            let kubelet = self.collections.kubelet(client, node);
            let app = number as usize % shape.apps();
            Box::pin(PodLife { collections: self.collections.clone(), kubelet, app, pause }.run().map(Ok))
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
        Ok(with_node_requests(row, &stats))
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
            self.collections.common.pods.settled().await;
            self.supervisor.catch_up(&self.watchers).await
        };
        keep_if_stopped(self.supervisor.supervise(phase).await).map(|()| window)
    }

    /// Stops the running clients, starts all on new connections, and waits until they are in sync.
    async fn restart(&mut self, start: &Start) -> Result<(), RunError> {
        self.stop().await?;
        let Self { settings, collections, targets, supervisor, .. } = &*self;
        let began = Instant::now();
        let mut starts = Vec::new();
        for (number, member) in settings.shape.members().take(targets.len()).enumerate() {
            let due = began + settings.restart_over.mul_f64(member.node as f64 / settings.shape.nodes as f64);
            starts.push(async move {
                sleep_until(due).await;
                let client = NodeClient::new(supervisor, &targets[number], settings.streams(member.program));
                (number, collections.start(member, client, start, due).boxed().await)
            });
        }
        let limit = settings.restart_over + START_TIMEOUT;
        let started =
            timeout(limit, stream::iter(starts).buffer_unordered(settings.starting).collect()).await;
        let started: BTreeMap<_, _> =
            started.map_err(|_| supervisor.stats.lock().sync_timeout(None, limit))?;
        self.members = started.into_values().collect();
        self.watchers = self.members.iter_mut().flat_map(|member| member.watchers.drain(..)).collect();
        Ok(())
    }

    async fn stop(&mut self) -> Result<(), RunError> {
        for member in &mut self.members {
            member.heartbeat = None;
        }
        self.supervisor.catch_up(&self.watchers).await?;
        WatchHandle::finish_all(std::mem::take(&mut self.watchers)).await;
        for member in self.members.drain(..) {
            member.client.disconnect();
        }
        Ok(())
    }
}

/// Adds the number of the nodes' own requests, which leaves out the writes that stand in for controllers.
fn with_node_requests(mut row: Row, stats: &PhaseStats) -> Row {
    let requests = stats.sources.total() + stats.node_writes;
    row.figures.push(Figure { what: "requests of the nodes", value: requests as f64 });
    row
}
