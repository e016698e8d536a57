//! Test rig that sends updates from a scripted upstream through all of weir to watchers that verify each one.
//! Each load gets a new weir process, and only its CPU time counts. Upstream and watchers run in this
//! process, on the same cores.

mod server;
mod watchers;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use tokio::time::{Instant, sleep, sleep_until};
use weir_bench::cpu::{self, Utilization};
use weir_bench::harness::scripted::{CollectionShape, Resource, Script, ScriptedUpstream};
use weir_daemon::{Lifecycle, StopCause};

pub(crate) use self::server::{ResourceUsage, Retention, Server, serve};
use self::watchers::DeliveryCounter;

/// Polling interval for watcher progress. Notifications would cost the watchers as much as their reading.
const POLL_INTERVAL: Duration = Duration::from_millis(1);
/// Timeout for the watchers to catch up after the last update.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(60);
/// The warm-up runs the same load for the measurement's length divided by this.
const WARM_UP_PART: u32 = 5;
/// Minimum achieved fraction of the target rate for a result to be valid.
const MIN_ACHIEVED: f64 = 0.95;

/// A workload for weir.
#[derive(Clone, Copy)]
pub(crate) struct Load {
    /// The collections, updated round-robin.
    pub(crate) resources: &'static [Resource],
    pub(crate) shape: CollectionShape,
    pub(crate) shards: u64,
    pub(crate) retention: Retention,
    /// Watchers per collection; a multiple of `shape.nodes`.
    pub(crate) watchers: u64,
    pub(crate) transport: Transport,
    /// Updates per second.
    pub(crate) rate: u64,
    /// Maximum number of updates in flight to the average watcher. Further ones wait, so the rate is missed.
    pub(crate) max_in_flight: u64,
    pub(crate) length: Duration,
}

/// How events reach the watchers.
#[derive(Clone, Copy)]
pub(crate) enum Transport {
    /// Over TLS and HTTP/2, with this many watchers per connection.
    Sockets { per_connection: u64 },
    /// Watchers poll the response bodies directly. Everything then runs in one process, and all of it is
    /// counted.
    Cursors,
}

/// Whether to run a full measurement or a trial.
#[derive(Clone, Copy)]
pub(crate) enum Scale {
    Full,
    /// A hundredth of the load, which a debug build can sustain. The results are meaningless.
    Small,
}

/// Results of a load.
pub(crate) struct Measured {
    load: Load,
    updates: u64,
    /// Time until the last delivery.
    elapsed: Duration,
    cpu: Duration,
    /// CPU time of this process.
    own_cpu: Duration,
    /// Resident bytes of weir at the end.
    pub(crate) rss: usize,
    /// Updates in the window of the first collection at the end.
    pub(crate) window: u64,
}

struct Rig {
    load: Load,
    scripts: Vec<Arc<Script>>,
    counter: Arc<DeliveryCounter>,
    released: u64,
}

impl Scale {
    /// Parses the arguments after the measurement's name.
    pub(crate) fn read(arguments: &[String]) -> Result<Self> {
        match arguments {
            [] => Ok(Self::Full),
            [scale] if scale == "small" => Ok(Self::Small),
            _ => bail!("only \"small\" may follow the name of the measurement"),
        }
    }

    /// The title of a table at this scale.
    pub(crate) fn title(self, title: &str) -> String {
        match self {
            Self::Full => title.to_owned(),
            Self::Small => format!("TRIAL at a hundredth of the stated load: {title}"),
        }
    }

    fn apply(self, load: Load) -> Load {
        let Self::Small = self else { return load };
        let less = |count: u64| count.div_ceil(100);
        let shape = CollectionShape {
            objects: less(load.shape.objects),
            nodes: less(load.shape.nodes),
            ..load.shape
        };
        Load {
            shape,
            watchers: less(load.watchers),
            rate: less(load.rate).max(20),
            length: load.length / 10,
            ..load
        }
    }
}

impl Load {
    /// The baseline that measurements vary.
    pub(crate) const BASELINE: Self = Self {
        resources: &[Resource::PODS],
        shape: CollectionShape { objects: 10_000, bytes: 1_000, nodes: 1 },
        shards: 4,
        retention: Retention::Default,
        watchers: 1,
        transport: Transport::Sockets { per_connection: 100 },
        rate: 500,
        // 20 MB of events of 1 KB, well within the 64 MiB of a feed's ring.
        max_in_flight: 20_000,
        length: Duration::from_millis(2_500),
    };

    /// Starts the rig, measures the load and shuts down. Fails unless every watcher received each of its
    /// updates exactly once, in order.
    pub(crate) async fn measure(self, scale: Scale) -> Result<Measured> {
        weir_daemon::limits::raise_open_files()?;
        let load = scale.apply(self);
        let lifecycle = Lifecycle::new();
        let script = |resource: &Resource| Arc::new(Script::new(*resource, load.shape));
        let scripts: Vec<_> = load.resources.iter().map(script).collect();
        let upstream = ScriptedUpstream::start(scripts.clone(), &lifecycle).await?;
        let mut rig = Rig { load, scripts, counter: Arc::default(), released: 0 };
        let mut server = Box::pin(rig.start(&upstream, &lifecycle)).await?;
        let measured = rig.measure(&mut server).await;
        server.end().await?;
        lifecycle.stop(StopCause::Asked);
        measured
    }

    fn deliveries_per_update(&self) -> u64 {
        self.watchers / self.shape.nodes
    }
}

impl Rig {
    async fn measure(&mut self, server: &mut Server) -> Result<Measured> {
        let load = self.load;
        self.update(load.length / WARM_UP_PART).await.context("warm up")?;
        let before = server.state().await?;
        let own = cpu::used();
        let started = Instant::now();
        let updates = self.update(load.length).await?;
        let elapsed = started.elapsed();
        let own_cpu = cpu::used() - own;
        let after = server.state().await?;
        ensure!(after.hubs == load.shape.nodes, "{} hubs for {} interests", after.hubs, load.shape.nodes);
        Ok(Measured {
            load,
            updates,
            elapsed,
            cpu: after.cpu - before.cpu,
            own_cpu,
            rss: after.rss,
            window: after.window,
        })
    }

    /// Releases updates on schedule for `length`, waits for their delivery and returns their number.
    async fn update(&mut self, length: Duration) -> Result<u64> {
        let started = Instant::now();
        let first = self.released;
        let rate = self.load.rate as f64;
        while started.elapsed() < length {
            let due = (started.elapsed().as_secs_f64() * rate) as u64 + 1;
            self.release((first + due).min(self.delivered()? + self.load.max_in_flight));
            let next = started + Duration::from_secs_f64(due as f64 / rate).min(length);
            // Always sleep until a later timer tick, or this loop would spin at high rates.
            sleep_until(next.max(Instant::now() + POLL_INTERVAL / 10)).await;
        }
        while self.delivered()? < self.released {
            ensure!(started.elapsed() < length + DRAIN_TIMEOUT, "deliveries are missing");
            sleep(POLL_INTERVAL).await;
        }
        Ok(self.released - first)
    }

    fn release(&mut self, updates: u64) {
        self.released = updates;
        for (index, script) in (0..).zip(&self.scripts) {
            script.release(updates.saturating_sub(index).div_ceil(self.scripts.len() as u64));
        }
    }

    fn delivered(&self) -> Result<u64> {
        Ok(self.counter.deliveries()? / self.load.deliveries_per_update())
    }
}

impl Measured {
    /// Updates per second delivered to all their watchers.
    pub(crate) fn rate(&self) -> f64 {
        self.updates as f64 / self.elapsed.as_secs_f64()
    }

    /// Whether the target rate was sustained.
    pub(crate) fn is_sustained(&self) -> bool {
        self.rate() >= MIN_ACHIEVED * self.load.rate as f64
    }

    /// weir's CPU time per update.
    pub(crate) fn micros_per_update(&self) -> f64 {
        self.cpu.as_secs_f64() * 1e6 / self.updates as f64
    }
}

impl fmt::Display for Measured {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let each = self.micros_per_update();
        let deliveries = self.load.deliveries_per_update();
        write!(f, "{each:.1} µs per update")?;
        if deliveries > 1 {
            write!(f, ", {:.2} µs per delivery", each / deliveries as f64)?;
        }
        write!(f, " at {:.0}/s; {} of a core", self.rate(), Utilization::of(self.cpu, self.elapsed))?;
        match self.load.transport {
            Transport::Sockets { .. } => {
                write!(f, " (upstream and watchers {})", Utilization::of(self.own_cpu, self.elapsed))
            }
            Transport::Cursors => f.write_str(" (upstream and watchers included)"),
        }
    }
}
