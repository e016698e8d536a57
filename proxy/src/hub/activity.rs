//! Classifies a mirror as busy or quiet by how often its frontier has advanced recently.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

/// The number of advances within [`LATELY`] that makes a mirror busy. Catch-up watches advance the frontier
/// at most two or three times a second, so probes alone do not make a mirror busy.
const BUSY_MOVES: usize = 5;
/// The window in which advances are counted.
const LATELY: Duration = Duration::from_secs(1);

/// Whether a mirror's frontier advances without probes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Pace {
    /// Its frontier has moved at least five times within the last second.
    Busy,
    /// Its frontier has moved less often.
    Quiet,
}

/// The times of a frontier's latest advances.
#[derive(Debug, Default)]
pub struct Moves(Mutex<Last>);

#[derive(Debug, Default)]
struct Last {
    moves: [Option<Instant>; BUSY_MOVES],
    /// The index of the oldest entry, which is replaced next.
    oldest: usize,
}

// === impl Pace ===

impl Pace {
    /// The metric label value.
    pub fn word(self) -> &'static str {
        match self {
            Self::Busy => "busy",
            Self::Quiet => "quiet",
        }
    }
}

// === impl Moves ===

impl Moves {
    /// Records an advance of the frontier.
    pub fn note(&self) {
        let mut last = self.0.lock();
        let oldest = last.oldest;
        last.moves[oldest] = Some(Instant::now());
        last.oldest = (oldest + 1) % BUSY_MOVES;
    }

    /// The current classification.
    pub fn pace(&self) -> Pace {
        let last = self.0.lock();
        match last.moves[last.oldest] {
            Some(oldest) if oldest.elapsed() < LATELY => Pace::Busy,
            Some(_) | None => Pace::Quiet,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_mirror_is_busy_while_its_frontier_moves_five_times_a_second() {
        let moves = Moves::default();
        for _ in 0..BUSY_MOVES - 1 {
            moves.note();
        }
        assert_eq!(moves.pace(), Pace::Quiet, "too few");
        moves.note();
        assert_eq!(moves.pace(), Pace::Busy);
        tokio::time::advance(LATELY / 2).await;
        moves.note();
        assert_eq!(moves.pace(), Pace::Busy);
        tokio::time::advance(LATELY / 2).await;
        assert_eq!(moves.pace(), Pace::Quiet, "only one of the last five was within the second");
    }
}
