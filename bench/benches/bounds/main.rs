//! Measures the design's resource bounds: `cargo bench -p weir-bench --bench bounds`, optionally with a
//! measurement's name after `--`.
//!
//! Each measurement runs in its own process so that its memory does not count toward the next. Exceeding a
//! machine-independent bound exits with code 1. `million small` is a trial that a debug build can sustain.

#[cfg(not(target_env = "msvc"))]
#[path = "../../../cli/src/allocator.rs"]
mod allocator;
mod memory;
mod million;

use std::ffi::OsString;
use std::process::{Command, ExitCode};

use anyhow::{Context as _, Result, bail};

/// The measurements, in the order in which they run.
const ALL: [&str; 2] = ["memory", "million"];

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
        match (name, rest) {
            ("memory", []) => memory::measure().await,
            ("memory-fresh", []) => memory::fresh().await,
            ("million", []) => Box::pin(million::measure(true)).await,
            ("million", [scale]) if scale == "small" => Box::pin(million::measure(false)).await,
            _ => bail!("unknown measurement; expected `memory`, `million` or `million small`"),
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
