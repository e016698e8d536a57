//! Decides who responds to an invalid read.
//!
//! The read is passed through, so that the apiserver words its own error. Most invalid options show in the query,
//! and such a read needs neither a review nor a mirror. Only a mirror knows the selectable fields.
//!
//! The apiserver may accept a read that weir declines, such as one that selects on a field of a later release. So
//! these reads have a fallback limiter of their own. It bounds them like any other passed list, and they wait behind
//! no list that a mirror should have served.
//!
//! For the same reason a read with a shard selector or a shard prefix gets weir's own 400: an apiserver that accepted
//! it might ignore the selector.

use std::time::Duration;

use weir_core::Status;
use weir_core::options::{GetIntent, InvalidOption, ListScope, request_timeout};

use super::RequestContext;
use super::sharded::has_prefix;
use super::verdict::Verdict;
use crate::pass::Pass;
use crate::request::ReadKind;

impl RequestContext<'_> {
    /// Whether the query alone shows that the read is invalid, and upstream is to say so.
    pub(super) fn is_passed_as_invalid(&self) -> bool {
        !self.is_sharded() && !self.has_valid_query()
    }

    /// The verdict for a read whose options a mirror has declined.
    pub(super) fn decline(&self, error: InvalidOption) -> Result<Verdict, Status> {
        if self.is_sharded() { Err(error.into()) } else { Ok(Verdict::limited(Pass::Invalid, self.request)) }
    }

    fn is_sharded(&self) -> bool {
        self.request.has_shard_selector() || has_prefix(self.parts)
    }

    fn has_valid_query(&self) -> bool {
        let request = self.request;
        let has_valid_timeout = || request_timeout(&request.query, Duration::MAX).is_ok();
        match request.kind() {
            ReadKind::Get => has_valid_timeout() && GetIntent::of(&request.query) != GetIntent::Refused,
            ReadKind::List => {
                let intent =
                    request.valid_options().map(|options| options.list_intent(ListScope::Collection));
                has_valid_timeout() && matches!(intent, Some(Ok(_)))
            }
            // Upstream ignores the `timeout` of a watch.
            ReadKind::Watch => self.watch_intent().is_some(),
        }
    }
}
