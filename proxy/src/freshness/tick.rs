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
const TICK_DELAY: Duration = Duration::from_millis(10);
/// How long a tick's response may trail its event. Progress in that time is credited to the tick if the write
/// succeeded.
const RESPONSE_GRACE: Duration = Duration::from_millis(5);
/// How long a tick defers the catch-up watch: the interval between ticks plus the duration of a write.
const CATCH_UP_DELAY: Duration = Duration::from_millis(250);

/// The tick of one request.
pub(super) struct TickRequest<'a> {
    mirror: &'a Mirror,
    stage: watch::Sender<Stage>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    NotRequested,
    Requested,
    Written,
    /// Ticks are disabled, or this one failed or is slow.
    Abandoned,
}

impl<'a> TickRequest<'a> {
    /// Creates the state without requesting a tick yet.
    pub(super) fn new(mirror: &'a Mirror) -> Self {
        let stage = if mirror.feed().can_tick() { Stage::NotRequested } else { Stage::Abandoned };
        Self { mirror, stage: watch::Sender::new(stage) }
    }

    /// Requests a tick and resolves when the mirror reaches it. Never resolves if there is no tick.
    pub(super) async fn reached(&self) {
        if *self.stage.borrow() != Stage::Abandoned {
            sleep(TICK_DELAY).await;
            self.stage.send_replace(Stage::Requested);
            if let Some(revision) = self.mirror.feed().tick().await {
                self.stage.send_replace(Stage::Written);
                self.mirror.reached(revision).await;
                self.mirror.record_proved(revision);
                return;
            }
            self.stage.send_replace(Stage::Abandoned);
        }
        std::future::pending::<()>().await;
    }

    /// Resolves when the catch-up watch should start: immediately if there is no tick.
    pub(super) async fn deferral_ended(&self) {
        let mut stage = self.stage.subscribe();
        let abandoned = stage.wait_for(|stage| *stage == Stage::Abandoned);
        if timeout(CATCH_UP_DELAY, abandoned).await.is_err() {
            // A written tick is still in flight and may arrive before the catch-up.
            self.stage.send_if_modified(|stage| {
                let is_late = *stage != Stage::Written;
                if is_late {
                    *stage = Stage::Abandoned;
                }
                is_late
            });
        }
    }

    /// Credits a proof by revision or catch-up to the tick if it was written. `tick_reached` is the future from
    /// [`TickRequest::reached`], which may be about to complete.
    pub(super) async fn credit(&self, proof: Proof, tick_reached: impl Future<Output = ()>) -> Proof {
        if !matches!(proof, Proof::Revision | Proof::CatchUp) {
            return proof;
        }
        if *self.stage.borrow() == Stage::Requested {
            // `stage` records the result.
            let _ = timeout(RESPONSE_GRACE, tick_reached).await;
        }
        if *self.stage.borrow() == Stage::Written { Proof::Tick } else { proof }
    }
}
