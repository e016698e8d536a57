//! Memory of 100,000 mirrored pods of 2-6 KB, and how much is released when nearly all of them shrink. A
//! second process mirrors the final state from the start; any excess of the first over it is unreleased
//! memory.

use std::io::Write as _;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use weir_bench::harness::mirror::{LocalMirror, puts};
use weir_bench::harness::pods::{PodBytes, PodMirror, PodNumber};
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::memory::{Megabytes, Memory};
use weir_core::message::FeedMessage;
use weir_core::{ResourceVersion, WindowBounds};
use weir_shard_node::store::StoreStats;

const OBJECTS: usize = 100_000;
const SHARDS: usize = 4;
const LARGE: PodBytes = PodBytes { least: 2_000, most: 6_000 };
/// One in this many objects stays large.
const KEEP_ONE_IN: usize = 100;
/// Changes per statement.
const BATCH: usize = 500;
const LISTED_AT: ResourceVersion = ResourceVersion::new(1_000);
/// Minimum percentage of the replaced objects' memory that must be released.
const MIN_RELEASED_PERCENT: usize = 85;
/// Longer than every age limit of the window.
const LATER: Duration = Duration::from_secs(3_600);

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table =
        Table::new("100,000 pods of 2-6 KB in 4 shards, then 99 % of them replaced by small ones")?;
    let start = Memory::settled().await?;
    let pods = PodMirror::new();
    let mirror = LocalMirror::new(SHARDS, WindowBounds::default());
    let mut raw = 0;
    mirror.fill(
        LISTED_AT,
        (0..OBJECTS).map(|number| {
            let object = pods.object(PodNumber(number), LISTED_AT, LARGE);
            raw += object.bytes().len();
            object
        }),
    );
    let full = Memory::settled().await?;
    let stored = store_stats(&mirror);
    ensure!(stored.live_objects == OBJECTS, "{} objects are mirrored", stored.live_objects);
    report_content(&mut table, raw, stored, full.since(start), full)?;
    replace(&pods, &mirror)?;
    let window = Memory::now()?;
    let in_window = store_stats(&mirror);
    table.figure("replaced, old versions still in the window: RSS", &Megabytes(window.rss).to_string())?;
    table.figure("accounted bytes in the log", &Megabytes(in_window.log_bytes).to_string())?;
    mirror.nodes.iter().for_each(|node| node.trim(LATER));
    let after = Memory::settled().await?;
    let left = store_stats(&mirror);
    ensure!(left.live_objects == OBJECTS && left.log_events == 0, "the window has not expired: {left:?}");
    report_released(&mut table, full, stored, after, left)?;
    Ok(table.holds())
}

/// Child process: mirrors the final state directly and prints its RSS and heap.
pub(crate) async fn fresh() -> Result<bool> {
    let pods = PodMirror::new();
    let mirror = LocalMirror::new(SHARDS, WindowBounds::default());
    let objects = (0..OBJECTS).map(|number| pods.object(PodNumber(number), LISTED_AT, size_after(number)));
    mirror.fill(LISTED_AT, objects);
    let memory = Memory::settled().await?;
    ensure!(store_stats(&mirror).live_objects == OBJECTS, "not all objects are mirrored");
    writeln!(std::io::stdout(), "{} {}", memory.rss, memory.heap)?;
    Ok(true)
}

fn report_content(
    table: &mut Table,
    raw: usize,
    stored: StoreStats,
    added: Memory,
    full: Memory,
) -> Result<()> {
    let target = raw + raw / 10 + 200 * OBJECTS;
    table.figure("raw bytes of the objects", &Megabytes(raw).to_string())?;
    let bound = format!("raw + 10 % + 200 B per object = {}", Megabytes(target));
    let measured = per_object(stored.live_bytes, raw);
    table.check("accounted bytes", &measured, &bound, Verdict::of(stored.live_bytes <= target))?;
    table.figure("heap: with maps and the allocator's rounding", &per_object(added.heap, raw))?;
    let max = raw + raw * 3 / 10;
    let bound = format!("raw + 30 % = {}", Megabytes(max));
    let measured = format!("{} (raw + {} %)", Megabytes(full.rss), percent_above(full.rss, raw));
    table.check("RSS of the process", &measured, &bound, Verdict::of(full.rss <= max))
}

/// Reports the released memory. Pages shared with surviving objects cannot be released.
fn report_released(
    table: &mut Table,
    full: Memory,
    stored: StoreStats,
    after: Memory,
    left: StoreStats,
) -> Result<()> {
    table.figure("99 % replaced, window passed: accounted bytes", &Megabytes(left.live_bytes).to_string())?;
    table.figure("heap; RSS", &format!("{}; {}", Megabytes(after.heap), Megabytes(after.rss)))?;
    let released = full.rss.saturating_sub(after.rss);
    let accounted = stored.live_bytes - left.live_bytes;
    let bound = format!("{MIN_RELEASED_PERCENT} % of the drop in accounted bytes, {}", Megabytes(accounted));
    let measured = format!("{} ({} %)", Megabytes(released), released * 100 / accounted);
    table.check(
        "RSS fell by",
        &measured,
        &bound,
        Verdict::of(released * 100 >= accounted * MIN_RELEASED_PERCENT),
    )?;
    let fresh =
        Command::new(crate::this_program()?).arg("memory-fresh").output().context("run memory-fresh")?;
    let output = String::from_utf8(fresh.stdout)?;
    let numbers: Vec<usize> = output.split_whitespace().map(str::parse).collect::<Result<_, _>>()?;
    let [rss, heap] = numbers[..] else { anyhow::bail!("unexpected output of memory-fresh: {output:?}") };
    table.figure(
        "a fresh mirror of the final state: heap; RSS",
        &format!("{}; {}", Megabytes(heap), Megabytes(rss)),
    )
}

/// Replaces all but one in [`KEEP_ONE_IN`] by small ones.
fn replace(pods: &PodMirror, mirror: &LocalMirror) -> Result<()> {
    let numbers: Vec<usize> = (0..OBJECTS).filter(|number| number % KEEP_ONE_IN != 0).collect();
    let mut after = LISTED_AT;
    for batch in numbers.chunks(BATCH) {
        let mut at = after;
        let objects = batch.iter().map(|number| {
            at = at.next();
            pods.object(PodNumber(*number), at, PodBytes::SMALL)
        });
        let message = FeedMessage::Statement(puts(after, objects));
        for node in &mirror.nodes {
            node.on_feed(message.narrowed(&node.slots()), Duration::ZERO)?;
        }
        after = at;
    }
    Ok(())
}

fn size_after(number: usize) -> PodBytes {
    if number.is_multiple_of(KEEP_ONE_IN) { LARGE } else { PodBytes::SMALL }
}

fn store_stats(mirror: &LocalMirror) -> StoreStats {
    mirror.nodes.iter().map(|node| node.stats()).fold(StoreStats::default(), |sum, shard| StoreStats {
        live_objects: sum.live_objects + shard.live_objects,
        live_bytes: sum.live_bytes + shard.live_bytes,
        log_events: sum.log_events + shard.log_events,
        log_bytes: sum.log_bytes + shard.log_bytes,
        index_bytes: sum.index_bytes + shard.index_bytes,
    })
}

fn per_object(bytes: usize, raw: usize) -> String {
    format!("{} ({} B per object over raw)", Megabytes(bytes), bytes.saturating_sub(raw) / OBJECTS)
}

fn percent_above(value: usize, of: usize) -> usize {
    value.saturating_sub(of) * 100 / of
}
