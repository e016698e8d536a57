//! Ends a read's wait for the memory of large objects, which frozen readers can hold for a minute.
//!
//! After a short wait for its reservation, a list takes whichever comes first: the memory, or a place in the
//! fallback limiter, with which it is passed through. A list whose `shardSelector` needs a mirror waits only
//! for the memory.

use tokio::time::{sleep, sleep_until};
use weir_core::options::{Freshness, ListAt, ListIntent};

use super::MirrorRead;
use crate::flow_control::Rejection;
use crate::flow_control::fallback::FallbackPermit;
use crate::freshness::scope::ReadScope;
use crate::handler::place::Alternative;
use crate::handler::verdict::Verdict;
use crate::pass::Pass;

impl MirrorRead<'_> {
    /// Resolves if the read gets a fallback permit, or runs out of time, while it waits for memory.
    pub(super) async fn pass_without_memory(&self, scope: &ReadScope) -> Verdict {
        loop {
            self.context.guard.until_reserving().await;
            let verdict = Box::pin(self.pass_after_delay(scope)).await;
            if self.context.guard.is_reserving() {
                return verdict;
            }
        }
    }

    async fn pass_after_delay(&self, scope: &ReadScope) -> Verdict {
        let deadline = self.context.wait_deadline();
        sleep(self.proxy.options.passthrough_delay).await;
        if self.mirror.kind_facts().has_optional_mirror {
            return Verdict::free(Pass::NoListMemory);
        }
        if !self.proxy.needs_mirror(self.context).await
            && let Ok(permit) = self.queue_for_permit(scope).await
        {
            return Verdict::admitted(Pass::NoListMemory, permit);
        }
        sleep_until(deadline).await;
        self.reject(Pass::NoListMemory, self.proxy.flow_control.fallback.reject_list())
    }

    async fn queue_for_permit(&self, scope: &ReadScope) -> Result<FallbackPermit, Rejection> {
        let limiter = &self.proxy.flow_control.fallback;
        let size =
            self.estimate_size(scope, &ListIntent { at: ListAt::Latest(Freshness::Any), limit: None }).await;
        self.context.take_place(limiter, size, Alternative::Memory).await
    }
}
