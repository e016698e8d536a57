//! Heap usage of 100,000 cached authorization decisions, as reported by the allocator.

use anyhow::{Result, ensure};
use futures_util::FutureExt as _;
use weir_bench::harness::report::{Table, Verdict};
use weir_bench::memory::{Megabytes, Memory};
use weir_proxy::auth::DecisionMetrics;
use weir_proxy::auth::decisions::{
    DecisionCache, DecisionLimits, MAX_DECISIONS, ReviewOutcome, ReviewResult,
};

const MAX_BYTES: usize = 40_000_000;

/// Runs the measurement.
pub(crate) async fn measure() -> Result<bool> {
    let mut table = Table::new("100,000 cached authorization decisions, each for a different access review")?;
    // The cache does its maintenance on this thread, so it needs no separate measurement.
    let before = Memory::now()?;
    let decisions = DecisionCache::new(DecisionLimits::default(), DecisionMetrics::default());
    for number in 0..MAX_DECISIONS {
        let key = decisions.key(&("token", number));
        let verdict = decisions
            .get_or_review(
                key,
                || decisions.caller_key(&"token"),
                || async { ReviewResult { reviewed: ReviewOutcome::Allowed, reason: None } }.boxed(),
            )
            .await;
        ensure!(verdict.reviewed == ReviewOutcome::Allowed, "{verdict:?}");
    }
    let heap = Memory::now()?.since(before).heap;
    let bytes = heap / usize::try_from(MAX_DECISIONS)?;
    table.figure("bytes each", &bytes.to_string())?;
    let verdict = Verdict::of(heap <= MAX_BYTES);
    table.check("total", &Megabytes(heap).to_string(), &Megabytes(MAX_BYTES).to_string(), verdict)?;
    Ok(table.holds())
}
