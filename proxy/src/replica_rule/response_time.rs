//! Estimates how long a node takes to respond to a read, over all mirrors.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// An estimate fades, so that reads try a node again: one that was 256 times slower than its replica after 40 s.
const HALF_LIFE: Duration = Duration::from_secs(5);
/// The most time between two reads that counts as fading. Otherwise every other rare read would try the slow node.
const MAX_FADING: Duration = Duration::from_secs(1);
/// The time as which a failed call counts. No call counts as longer, since a client that stops reading can delay one.
const FAILURE: Duration = Duration::from_secs(1);
/// Added to every estimate, so that the calls in flight count at a node that has not responded yet.
const MIN_COST: Duration = Duration::from_micros(100);
/// A read turns to another replica after this time plus a multiple of that replica's estimate. Load that slows all
/// nodes alike therefore doubles no reads.
const MIN_PATIENCE: Duration = Duration::from_millis(500);
const PATIENCE_FACTOR: u32 = 4;

/// The recent response times of one node, and its calls in flight.
#[derive(Debug, Default)]
pub(crate) struct ResponseTime(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// A moving average.
    estimate: Duration,
    faded_at: Option<Instant>,
    in_flight: u32,
}

/// A call in flight. One that is dropped without a result can only raise the estimate.
#[derive(Debug)]
pub(crate) struct CallTimer<'a> {
    node: &'a ResponseTime,
    started: Instant,
    sample: Option<Duration>,
}

impl ResponseTime {
    /// The expected wait for one more call. A read goes to the replica with the lowest.
    pub(crate) fn cost(&self, now: Instant) -> Duration {
        let mut state = self.0.lock();
        let elapsed = state.faded_at.replace(now).map_or(Duration::ZERO, |at| (now - at).min(MAX_FADING));
        state.estimate = state.estimate.div_f64(elapsed.div_duration_f64(HALF_LIFE).exp2());
        (state.estimate + MIN_COST) * (state.in_flight + 1)
    }

    /// How long a read waits for another replica before it turns to this node.
    pub(crate) fn patience(&self) -> Duration {
        MIN_PATIENCE + self.0.lock().estimate * PATIENCE_FACTOR
    }

    pub(crate) fn start_call(&self) -> CallTimer<'_> {
        self.0.lock().in_flight += 1;
        CallTimer { node: self, started: Instant::now(), sample: None }
    }
}

impl CallTimer<'_> {
    pub(crate) fn on_response(&mut self) {
        self.sample = Some(self.started.elapsed());
    }

    pub(crate) fn on_failure(&mut self) {
        self.sample = Some(FAILURE);
    }
}

impl Drop for CallTimer<'_> {
    fn drop(&mut self) {
        let mut state = self.node.0.lock();
        let sample = self.sample.unwrap_or_else(|| self.started.elapsed().max(state.estimate));
        state.estimate = (state.estimate * 3 + sample.min(FAILURE)) / 4;
        state.in_flight -= 1;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    /// Makes 400 reads at two nodes that take so many milliseconds. Returns how many the first node got.
    async fn reads_at_first(nodes: &[ResponseTime; 2], millis: [u64; 2], pause: Duration) -> usize {
        let mut count = 0;
        for _ in 0..400 {
            let chosen = usize::from(nodes[1].cost(Instant::now()) < nodes[0].cost(Instant::now()));
            let mut call = nodes[chosen].start_call();
            advance(Duration::from_millis(millis[chosen])).await;
            call.on_response();
            advance(pause).await;
            count += usize::from(chosen == 0);
        }
        count
    }

    #[tokio::test(start_paused = true)]
    async fn frequent_and_rare_reads_leave_a_slow_or_far_node_and_return_to_it() {
        for (slow, pause) in [(20, 200), (1_000, 200), (1_000, 60_000)] {
            let nodes = Default::default();
            let pause = Duration::from_millis(pause);
            let during = reads_at_first(&nodes, [slow, 2], pause).await;
            let after = reads_at_first(&nodes, [1, 2], pause).await;
            assert!(during <= 20 && after >= 150, "{slow} ms every {pause:?}: {during}, then {after}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn calls_in_flight_failures_and_abandoned_calls_count_against_a_node() {
        let [idle, busy, failing, abandoned]: [ResponseTime; 4] = Default::default();
        let _in_flight = busy.start_call();
        failing.start_call().on_failure();
        let call = abandoned.start_call();
        advance(MIN_PATIENCE).await;
        drop(call);
        for node in [&busy, &failing, &abandoned] {
            assert!(node.cost(Instant::now()) > idle.cost(Instant::now()), "{node:?}");
        }
        assert!(abandoned.patience() > idle.patience());
    }
}
