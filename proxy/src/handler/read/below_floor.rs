//! Responds to a watch that resumes below the mirror's floor.
//!
//! After a restart or a move to new shards, every watcher resumes below the floor at once. They get 410 and relist from the
//! mirror, which costs the apiserver nothing. They are never made to wait for a fallback permit.
//!
//! One case passes through instead. A mirror that starts on demand is younger than the passed-through list that precedes its
//! first watch, and a client such as `kubectl get --watch` fails on 410. So a few of these watches go to the apiserver.

use weir_core::Status;
use weir_core::interest::Interest;
use weir_core::options::ListOptions;

use super::{Outcome, Reading};
use crate::passthrough::PassReason;
use crate::response::watch;

impl Reading<'_> {
    pub(super) fn below_floor(&self, interest: &Interest, options: &ListOptions) -> Outcome {
        let is_on_demand = !self.others.mirrors.is_pinned(&self.mirror.spec().id);
        if is_on_demand
            && interest.shard.is_none()
            && let Some(place) = self.others.gate.spare_watch(self.guest.client())
        {
            return Outcome::Pass(PassReason::TooOld, Some(place));
        }
        let from = options.resource_version.parse().unwrap_or_default();
        let floor = self.mirror.window().map(|window| window.floor).unwrap_or_default();
        let body = watch::error(self.mirror.spec(), &Status::watch_too_old(from, floor));
        let shard = interest.shard.as_ref().map(ToString::to_string);
        self.answered((body, false), shard.as_deref(), None)
    }
}
