//! The rig's weir instance: a child process, unless the watchers need in-process access.

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, bail};
use weir_bench::cpu;
use weir_bench::harness::scripted::Resource;
use weir_bench::harness::server::Weir;
use weir_bench::harness::simulated::Origin;
use weir_bench::load::servers::ServerPid;
use weir_bench::memory::Memory;
use weir_core::WindowBounds;
use weir_daemon::Lifecycle;

use super::Load;
use crate::workers::{Worker, next_told, say};

/// How much history stores keep.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Kept {
    /// weir's default of at least 75 s, which covers a whole measurement.
    Default,
    /// The default without that minimum, so old versions are dropped as fast as new ones arrive.
    Short,
}

/// Where weir runs.
pub(crate) enum Server {
    Apart(Worker),
    Here(Weir),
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
pub(crate) struct Held {
    /// Allocated bytes.
    pub(crate) heap: usize,
    pub(crate) tasks: u64,
    /// File descriptors.
    pub(crate) files: u64,
    pub(crate) hubs: u64,
}

// === impl Kept ===

impl Kept {
    pub(super) fn bounds(self) -> WindowBounds {
        match self {
            Self::Default => WindowBounds::default(),
            Self::Short => WindowBounds { min_age: Duration::ZERO, ..WindowBounds::default() },
        }
    }
}

// === impl Server ===

impl Server {
    /// Starts the child process, which writes its CA to `ca_file`. Also returns its address.
    pub(crate) async fn apart(load: &Load, origin: &Origin, ca_file: &Path) -> Result<(Self, SocketAddr)> {
        let mut arguments = vec![
            origin.kubeconfig.display().to_string(),
            origin.url.clone(),
            ca_file.display().to_string(),
            load.shards.to_string(),
            load.kept.bounds().min_age.as_secs().to_string(),
        ];
        arguments.extend(load.resources.iter().map(|resource| resource.plural.to_owned()));
        let mut worker = Worker::of_role("weir", &arguments)?;
        let address = worker.said("listens").await?.parse()?;
        Ok((Self::Apart(worker), address))
    }

    pub(super) async fn state(&mut self) -> Result<State> {
        let numbers = match self {
            Self::Apart(worker) => worker.ask("state").await?,
            Self::Here(weir) => numbers(weir)?.to_vec(),
        };
        let [micros, rss, hubs, window] = numbers[..] else { bail!("expected four numbers") };
        Ok(State { cpu: Duration::from_micros(micros), rss: rss as usize, hubs, window })
    }

    /// Queries the resources that weir holds. The query itself costs weir CPU time.
    pub(crate) async fn held(&mut self) -> Result<Held> {
        let Self::Apart(worker) = self else { bail!("weir runs in this process") };
        let [heap, tasks, files, hubs] = worker.ask("held").await?[..] else {
            bail!("expected four numbers")
        };
        Ok(Held { heap: heap as usize, tasks, files, hubs })
    }

    pub(crate) async fn end(self) -> Result<()> {
        match self {
            Self::Apart(worker) => worker.end().await,
            Self::Here(_) => Ok(()),
        }
    }
}

/// Server process: prints its address, then reports its state on each command.
pub(crate) async fn serve(arguments: &[String]) -> Result<bool> {
    let [kubeconfig, url, ca_file, shards, min_age, resources @ ..] = arguments else {
        bail!("weir KUBECONFIG URL CA SHARDS MIN_AGE RESOURCE…")
    };
    let origin = Origin { kubeconfig: kubeconfig.into(), url: url.clone() };
    let ids = resources.iter().map(|plural| Resource::named(plural).map(Resource::mirror));
    let ids: Vec<_> = ids.collect::<Option<_>>().context("unknown resource")?;
    let bounds = WindowBounds { min_age: Duration::from_secs(min_age.parse()?), ..WindowBounds::default() };
    let weir = Weir::start(&origin, &ids, (shards.parse()?, bounds), &Lifecycle::new()).await?;
    std::fs::write(ca_file, &weir.ca_pem)?;
    say(&format!("listens {}", weir.address))?;
    while let Some(word) = next_told().await? {
        let numbers = if word == "held" { held(&weir)? } else { numbers(&weir)? };
        say(&format!("{word} {}", numbers.map(|number| number.to_string()).join(" ")))?;
    }
    Ok(true)
}

fn held(weir: &Weir) -> Result<[u64; 4]> {
    let tasks = tokio::runtime::Handle::current().metrics().num_alive_tasks();
    let hubs = weir.mirrors.iter().map(|mirror| mirror.fanout().interests()).sum();
    Ok([Memory::now()?.heap, tasks, std::fs::read_dir("/proc/self/fd")?.count(), hubs]
        .map(|count| count as u64))
}

/// CPU time, RSS, hubs and window size. RSS is the kernel's counter, because summing pages would add to the
/// measured CPU time.
fn numbers(weir: &Weir) -> Result<[u64; 4]> {
    let (micros, rss) = (cpu::used().as_micros() as u64, ServerPid(std::process::id()).used()?.rss);
    let mirror = weir.mirrors.first().context("no mirror")?;
    let window = mirror.window().context("no window")?;
    Ok([micros, rss, mirror.fanout().interests() as u64, window.frontier.get() - window.floor.get()])
}
