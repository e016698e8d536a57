//! The rig's weir instance: a child process, unless the watchers need in-process access.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use weir_bench::cpu;
use weir_bench::harness::scripted::Resource;
use weir_bench::harness::server::WeirServer;
use weir_bench::harness::simulated::UpstreamAccess;
use weir_bench::load::servers::ServerPid;
use weir_bench::memory::Memory;
use weir_core::WindowBounds;
use weir_daemon::Lifecycle;

use super::Load;
use crate::workers::{Worker, next_command, print_line};

/// How much history stores keep.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Retention {
    /// weir's default of at least 75 s, which covers a whole measurement.
    Default,
    /// The default without that minimum, so old versions are dropped as fast as new ones arrive.
    Short,
}

/// Where weir runs.
pub(crate) enum Server {
    Child(Worker),
    InProcess(WeirServer),
}

/// weir's resource usage. `hubs` and `window` refer to its first mirror.
pub(super) struct State {
    pub(super) cpu: Duration,
    pub(super) rss: usize,
    pub(super) hubs: u64,
    pub(super) window: u64,
}

/// Resources that weir must release.
#[derive(Clone, Copy)]
pub(crate) struct ResourceUsage {
    /// Allocated bytes.
    pub(crate) heap: usize,
    pub(crate) tasks: u64,
    /// File descriptors.
    pub(crate) files: u64,
    pub(crate) hubs: u64,
}

impl Retention {
    pub(super) fn bounds(self) -> WindowBounds {
        match self {
            Self::Default => WindowBounds::default(),
            Self::Short => WindowBounds { min_age: Duration::ZERO, ..WindowBounds::default() },
        }
    }
}

impl Server {
    /// Starts the child process, which writes its CA to `ca_file`. Also returns its address.
    pub(crate) async fn spawn(
        load: &Load,
        origin: &UpstreamAccess,
        ca_file: &Path,
    ) -> Result<(Self, SocketAddr)> {
        let mut arguments = vec![
            origin.kubeconfig.display().to_string(),
            origin.url.clone(),
            ca_file.display().to_string(),
            load.shards.to_string(),
            load.retention.bounds().min_age.as_secs().to_string(),
        ];
        arguments.extend(load.resources.iter().map(|resource| resource.plural.to_owned()));
        let mut worker = Worker::spawn("weir", &arguments)?;
        let address = worker.read_response("listens").await?.parse()?;
        Ok((Self::Child(worker), address))
    }

    pub(super) async fn state(&mut self) -> Result<State> {
        let counts = match self {
            Self::Child(worker) => worker.query("state").await?,
            Self::InProcess(weir) => state_counts(weir)?.to_vec(),
        };
        let [micros, rss, hubs, window] = counts[..] else { bail!("expected four numbers") };
        Ok(State { cpu: Duration::from_micros(micros), rss: rss as usize, hubs, window })
    }

    /// Queries the resources that weir holds. The query itself costs weir CPU time.
    pub(crate) async fn resources(&mut self) -> Result<ResourceUsage> {
        let Self::Child(worker) = self else { bail!("weir runs in this process") };
        let [heap, tasks, files, hubs] = worker.query("resources").await?[..] else {
            bail!("expected four numbers")
        };
        Ok(ResourceUsage { heap: heap as usize, tasks, files, hubs })
    }

    pub(crate) async fn end(self) -> Result<()> {
        match self {
            Self::Child(worker) => worker.end().await,
            Self::InProcess(_) => Ok(()),
        }
    }
}

/// Server process: prints its address, then reports its state on each command.
pub(crate) async fn serve(arguments: &[String]) -> Result<bool> {
    let [kubeconfig, url, ca_file, shards, min_age, resources @ ..] = arguments else {
        bail!("weir KUBECONFIG URL CA SHARDS MIN_AGE RESOURCE…")
    };
    let origin = UpstreamAccess { kubeconfig: kubeconfig.into(), url: url.clone() };
    let ids = resources.iter().map(|plural| Resource::named(plural).map(Resource::mirror));
    let ids: Vec<_> = ids.collect::<Option<_>>().context("unknown resource")?;
    let bounds = WindowBounds { min_age: Duration::from_secs(min_age.parse()?), ..WindowBounds::default() };
    let weir = WeirServer::launch(&origin, &ids, shards.parse()?, bounds, &Lifecycle::new()).await?;
    std::fs::write(ca_file, &weir.ca_pem)?;
    print_line(&format!("listens {}", weir.address))?;
    while let Some(command) = next_command().await? {
        let counts = if command == "resources" { resource_counts(&weir)? } else { state_counts(&weir)? };
        print_line(&format!("{command} {}", counts.map(|number| number.to_string()).join(" ")))?;
    }
    Ok(true)
}

fn resource_counts(weir: &WeirServer) -> Result<[u64; 4]> {
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let hubs = weir.mirrors.iter().map(|mirror| mirror.fanout().interests()).sum();
    Ok([Memory::now()?.heap, tasks, std::fs::read_dir("/proc/self/fd")?.count(), hubs]
        .map(|count| count as u64))
}

/// CPU time, RSS, hubs and window size. RSS is the kernel's counter, because summing pages would add to the
/// measured CPU time.
fn state_counts(weir: &WeirServer) -> Result<[u64; 4]> {
    let micros = cpu::used().as_micros() as u64;
    let rss = ServerPid(std::process::id()).usage()?.rss;
    let mirror = weir.mirrors.first().context("no mirror")?;
    let window = mirror.window().context("no window")?;
    Ok([micros, rss, mirror.fanout().interests() as u64, window.frontier.get() - window.floor.get()])
}
