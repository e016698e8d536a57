//! Micro-benchmarks of each stage of the data path, with allocation counts: `cargo bench -p weir-bench
//! --bench micro`, optionally with a name filter after `--`. Allocation counts are exact; times depend on the
//! machine.

mod authorization;
mod delivery;
mod matching;
mod merge;
mod objects;
mod observation;
mod responses;
mod store;

use divan::AllocProfiler;

/// Counts each benchmark's allocations, on top of the `weir` binary's allocator.
#[cfg(not(target_env = "msvc"))]
#[global_allocator]
static ALLOCATOR: AllocProfiler<tikv_jemallocator::Jemalloc> =
    AllocProfiler::new(tikv_jemallocator::Jemalloc);

fn main() {
    divan::main();
}
