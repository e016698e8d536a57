//! Measures the design's resource bounds: `cargo bench -p weir-bench --bench bounds`, optionally with a
//! measurement's name after `--`.
//!
//! Each measurement runs in its own process so that its memory does not count toward the next; clients run in
//! further processes. Exceeding a machine-independent bound exits with code 1. `curves`, `large-cluster`,
//! `million` and `throughput` accept `small` after their name, for a trial in a debug build.

mod curves;
mod decisions;
mod fan_in;
mod frontiers;
mod large_cluster;
mod matching;
mod memory;
mod million;
mod node_memory;
mod overload;
mod readers;
mod replay;
mod rig;
mod roles;
mod shards;
mod throughput;
mod workers;

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, bail};
use weir_bench::harness::client::Protocol;

use self::rig::Scale;

/// The `weir` binary's allocator and options, because RSS depends on both.
#[cfg(not(target_env = "msvc"))]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

/// A background thread returns freed memory to the system within a second.
#[cfg(not(target_env = "msvc"))]
#[expect(unsafe_code, reason = "the allocator reads its options from a symbol with this name")]
#[unsafe(export_name = "_rjem_malloc_conf")]
pub static MALLOC_CONF: &[u8] = b"background_thread:true,dirty_decay_ms:1000,muzzy_decay_ms:0\0";

/// The measurements, in the order in which they run.
const ALL: [&str; 15] = [
    "decisions",
    "memory",
    "fan-in",
    "fan-in-http1",
    "matching",
    "slow-readers",
    "shards",
    "node-memory",
    "frontiers",
    "replay",
    "curves",
    "large-cluster",
    "throughput",
    "overload",
    "million",
];

fn main() -> ExitCode {
    // Ignore options such as Cargo's `--bench`, which are meant for the default harness.
    let arguments: Vec<String> =
        std::env::args().skip(1).filter(|argument| !argument.starts_with("--")).collect();
    let outcome = match arguments.split_first() {
        None => run_all(),
        Some((name, rest)) => run_one(name, rest),
    };
    match outcome {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            print_error(&error);
            ExitCode::FAILURE
        }
    }
}

/// Runs every measurement, even after one fails.
fn run_all() -> Result<bool> {
    let mut all_hold = true;
    for name in ALL {
        let status =
            Command::new(this_program()?).arg(name).status().with_context(|| format!("run {name}"))?;
        all_hold &= status.success();
    }
    Ok(all_hold)
}

fn run_one(name: &str, rest: &[String]) -> Result<bool> {
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build()?;
    runtime.block_on(async {
        match name {
            "decisions" => decisions::measure().await,
            "memory" => memory::measure().await,
            "memory-fresh" => memory::fresh().await,
            "fan-in" => fan_in::measure(Protocol::Http2).await,
            "fan-in-http1" => fan_in::measure(Protocol::Http1).await,
            "matching" => matching::measure().await,
            "slow-readers" => readers::measure().await,
            "shards" => shards::measure().await,
            "node-memory" => node_memory::measure().await,
            "frontiers" => frontiers::measure().await,
            "replay" => replay::measure().await,
            "curves" => curves::measure(Scale::read(rest)?).await,
            "large-cluster" => large_cluster::measure(Scale::read(rest)?).await,
            "throughput" => throughput::measure(Scale::read(rest)?).await,
            "overload" => overload::measure(rest).await,
            "million" => Box::pin(million::measure(Scale::read(rest)?)).await,
            "weir" => rig::serve(rest).await,
            "watchers" => fan_in::watchers(rest).await,
            "readers" => readers::readers(rest).await,
            "node" => roles::node(rest).await,
            "nodes" => roles::nodes(rest).await,
            "proxies" => roles::proxies(rest).await,
            "replayer" => replay::replayer(rest).await,
            other => bail!("unknown measurement {other:?}; expected one of {}", ALL.join(", ")),
        }
    })
}

/// Path of this executable, for starting child processes.
fn this_program() -> Result<OsString> {
    Ok(std::env::current_exe().context("find this program")?.into_os_string())
}

#[expect(clippy::print_stderr, reason = "the program reports its error on stderr")]
fn print_error(error: &anyhow::Error) {
    eprintln!("{error:#}");
}
