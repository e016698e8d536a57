//! The method names of release 0.1 in `drain`.

use std::task::{Context, Poll};

use tokio::time::Instant;

use crate::drain::{Drain, DrainDeadline};

impl Drain {
    #[doc(hidden)]
    pub fn turn(&self) -> DrainDeadline {
        self.deadline()
    }

    #[doc(hidden)]
    pub async fn out(&self) {
        self.finished().await;
    }
}

impl DrainDeadline {
    #[doc(hidden)]
    pub fn has_come(&mut self) -> bool {
        self.has_passed()
    }

    #[doc(hidden)]
    pub async fn come(&mut self) {
        self.wait().await;
    }

    #[doc(hidden)]
    pub async fn latest(&mut self) {
        self.wait_final().await;
    }

    #[doc(hidden)]
    pub fn poll_called(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_changed(context)
    }

    #[doc(hidden)]
    pub fn moment(&self) -> Option<Instant> {
        self.instant()
    }
}
