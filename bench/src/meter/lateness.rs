//! Notices when the generator itself does not run, as when it is paused, throttled or short of CPU.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weir_daemon::Lifecycle;

const INTERVAL: Duration = Duration::from_millis(50);

/// A timer that runs until this is dropped.
pub(super) struct Lateness(Arc<Mutex<Timer>>);

struct Timer {
    due: Instant,
    longest: Duration,
}

impl Lateness {
    pub(super) fn start(lifecycle: &Lifecycle) -> Self {
        let timer = Arc::new(Mutex::new(Timer { due: Instant::now(), longest: Duration::ZERO }));
        let weak = Arc::downgrade(&timer);
        lifecycle.spawn_until_shutdown("lateness", async move {
            while let Some(timer) = weak.upgrade() {
                timer.lock().fire();
                sleep(INTERVAL).await;
            }
        });
        Self(timer)
    }

    /// The longest delay of the timer.
    pub(super) fn longest(self) -> Duration {
        let mut timer = self.0.lock();
        // The timer may be overdue now.
        timer.fire();
        timer.longest
    }
}

impl Timer {
    fn fire(&mut self) {
        self.longest = self.longest.max(self.due.elapsed());
        self.due = Instant::now() + INTERVAL;
    }
}
