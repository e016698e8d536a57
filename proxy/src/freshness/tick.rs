//! Requests a tick as a freshness proof for one read, and defers the catch-up watch meanwhile.
//!
//! The tick is requested while the revision probe is still in flight. For a quiet resource, upstream responds
//! to the probe only once its own watch has caught up, which a tick causes immediately.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::mirror::Mirror;
use crate::mirror::proofs::Proof;

/// The delay before requesting a tick. A proof that completes sooner needs no write.
const AFTER: Duration = Duration::from_millis(10);
/// How long a tick's response may trail its event. Progress in that time is credited to the tick if the write
/// succeeded.
const TO_TELL: Duration = Duration::from_millis(5);
/// How long a tick defers the catch-up watch: the interval between ticks plus the duration of a write.
const HEAD_START: Duration = Duration::from_millis(250);

/// The tick of one request.
pub(crate) struct Ticking<'a> {
    mirror: &'a Mirror,
    stage: watch::Sender<Stage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Unasked,
    Asked,
    Written,
    /// Ticks are disabled, or this one failed or is slow.
    Over,
}

// === impl Ticking ===

impl<'a> Ticking<'a> {
    /// Creates the state without requesting a tick yet.
    pub(crate) fn of(mirror: &'a Mirror) -> Self {
        let stage = if mirror.feed().can_tick() { Stage::Unasked } else { Stage::Over };
        Self { mirror, stage: watch::Sender::new(stage) }
    }

    /// Requests a tick and resolves when the mirror reaches it. Never resolves if there is no tick.
    pub(crate) async fn came(&self) {
        if *self.stage.borrow() != Stage::Over {
            sleep(AFTER).await;
            self.stage.send_replace(Stage::Asked);
            if let Some(revision) = self.mirror.feed().tick().await {
                self.stage.send_replace(Stage::Written);
                self.mirror.reached(revision).await;
                self.mirror.record_proved(revision);
                return;
            }
            self.stage.send_replace(Stage::Over);
        }
        std::future::pending::<()>().await;
    }

    /// Resolves when the catch-up watch should start: immediately if there is no tick.
    pub(crate) async fn is_over(&self) {
        let mut stage = self.stage.subscribe();
        let over = stage.wait_for(|stage| *stage == Stage::Over);
        if timeout(HEAD_START, over).await.is_err() {
            // A written tick is still in flight and may arrive before the catch-up.
            self.stage.send_if_modified(|stage| {
                let is_late = *stage != Stage::Written;
                if is_late {
                    *stage = Stage::Over;
                }
                is_late
            });
        }
    }

    /// Credits a proof by revision or catch-up to the tick if it was written. `came` is the future from
    /// [`Ticking::came`], which may be about to complete.
    pub(crate) async fn credit(&self, proof: Proof, came: impl Future<Output = ()>) -> Proof {
        if !matches!(proof, Proof::Revision | Proof::CatchUp) {
            return proof;
        }
        if *self.stage.borrow() == Stage::Asked {
            // `stage` records the result.
            let _ = timeout(TO_TELL, came).await;
        }
        if *self.stage.borrow() == Stage::Written { Proof::Tick } else { proof }
    }
}
