//! Child process entry points for shard nodes and proxies, which report their resource usage on request.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context as _, Result, bail};
use futures_util::future::try_join_all;
use parking_lot::Mutex;
use weir_bench::cpu;
use weir_bench::harness::processes::{ClusterSetup, ProxyNode, ShardNode, ShardPosition};
use weir_bench::harness::simulated::name;
use weir_bench::memory::Memory;
use weir_core::interest::{Interest, Scope};
use weir_core::selector::LabelSelector;
use weir_daemon::Lifecycle;
use weir_proxy::hub::follow::{HubFollower, Next};

use crate::workers::{next_command, print_line};

/// A shard node that follows another node's feed. It prints its address once loaded, then reports on request
/// its CPU time, or its memory growth (heap, RSS) and object count.
pub(crate) async fn node(arguments: &[String]) -> Result<bool> {
    let (setup, rest) = ClusterSetup::read(arguments)?;
    let [index, count, feed] = rest else { bail!("INDEX COUNT FEED are missing") };
    let position = ShardPosition { index: index.parse()?, count: count.parse()? };
    let feed = feed.parse()?;
    let lifecycle = Lifecycle::new();
    let port = position.bind_ranked_after(&setup, feed)?;
    let before = Memory::settled().await?;
    let nodes = [feed, port.local_address()];
    let node = ShardNode::launch(&setup, position, port, &nodes, &lifecycle).await?;
    print_line(&format!("listens {}", node.address))?;
    while let Some(command) = next_command().await? {
        match command.as_str() {
            "cpu" => print_cpu(0)?,
            "memory" => {
                let added = Memory::settled().await?.since(before);
                print_line(&format!("memory {} {} {}", added.heap, added.rss, node.objects()?))?;
            }
            other => bail!("unknown command {other:?}"),
        }
    }
    Ok(true)
}

/// One node per shard, all in one process. Prints their addresses once they are loaded.
pub(crate) async fn nodes(arguments: &[String]) -> Result<bool> {
    let (setup, rest) = ClusterSetup::read(arguments)?;
    let [count] = rest else { bail!("COUNT is missing") };
    let count = count.parse()?;
    let lifecycle = Lifecycle::new();
    let positions = (0..count).map(|index| ShardPosition { index, count });
    let ports: Vec<_> =
        positions.map(|position| Ok((position, position.bind(&setup)?))).collect::<Result<_>>()?;
    let addresses: Vec<_> = ports.iter().map(|(_, port)| port.local_address()).collect();
    let starting = ports
        .into_iter()
        .map(|(position, port)| ShardNode::launch(&setup, position, port, &addresses, &lifecycle));
    let nodes = try_join_all(starting).await?;
    let addresses_text: Vec<String> = nodes.iter().map(|node| node.address.to_string()).collect();
    print_line(&format!("listen {}", addresses_text.join(" ")))?;
    while let Some(command) = next_command().await? {
        match command.as_str() {
            "cpu" => print_cpu(0)?,
            other => bail!("unknown command {other:?}"),
        }
    }
    Ok(true)
}

/// Several proxies in one process, each watching one object. Prints `ready`, then reports on request its CPU
/// time or the arrival times of the first proxy's events.
pub(crate) async fn proxies(arguments: &[String]) -> Result<bool> {
    let (setup, rest) = ClusterSetup::read(arguments)?;
    let [proxies, shards, nodes @ ..] = rest else { bail!("PROXIES SHARDS NODES are missing") };
    let proxies: usize = proxies.parse()?;
    let shards: usize = shards.parse()?;
    let nodes: Vec<SocketAddr> = nodes.iter().map(|node| node.parse()).collect::<Result<_, _>>()?;
    let lifecycle = Lifecycle::new();
    let starting = (0..proxies).map(|_| ProxyNode::launch(&setup, shards, &nodes, &lifecycle));
    let proxies = try_join_all(starting).await?;
    let arrivals: Vec<_> = proxies.iter().map(|proxy| follow_one(proxy, &lifecycle)).collect();
    print_line("ready")?;
    while let Some(command) = next_command().await? {
        match command.as_str() {
            "cpu" => print_cpu(proxies.iter().map(ProxyNode::heartbeats).sum())?,
            "events" => {
                let arrivals = arrivals.first().context("there is no proxy")?.lock().clone();
                let arrivals: Vec<String> = arrivals.iter().map(u64::to_string).collect();
                print_line(&format!("events {}", arrivals.join(" ")))?;
            }
            other => bail!("unknown command {other:?}"),
        }
    }
    Ok(true)
}

/// Wall clock time in microseconds, comparable across processes.
pub(crate) fn now() -> Result<u64> {
    Ok(SystemTime::now().duration_since(UNIX_EPOCH).context("the clock is before 1970")?.as_micros() as u64)
}

/// Watches the first object and records the arrival time of each event.
fn follow_one(proxy: &ProxyNode, lifecycle: &Lifecycle) -> Arc<Mutex<Vec<u64>>> {
    let scope = Scope { namespace: None, name: Some(name(0).as_str().into()) };
    let interest = Arc::new(Interest::new(scope, LabelSelector::everything(), Vec::new(), None));
    let fanout = proxy.mirror.fanout();
    let arrivals = Arc::new(Mutex::new(Vec::new()));
    let lease = fanout.follow(&interest);
    let mut follower = HubFollower::new(lease, *fanout.frontier().borrow(), fanout.shards().history());
    let recorded = arrivals.clone();
    lifecycle.spawn("client", async move {
        loop {
            match follower.advance().await {
                Next::Events(events) => {
                    let now = now().unwrap_or_default();
                    recorded.lock().extend(events.iter().map(|_| now));
                }
                Next::Nothing(_) => follower.changed().await,
                Next::Ended(_) => return,
            }
        }
    });
    arrivals
}

/// Prints the process's CPU time in microseconds and the number of messages received.
fn print_cpu(messages: u64) -> Result<()> {
    print_line(&format!("cpu {} {messages}", cpu::used().as_micros()))
}
