//! The released names of renamed items. Nothing else in the workspace may use them.

use std::sync::Arc;

use weir_core::internal::{renamed_items, renamed_methods};
use weir_core::{ResourceVersion, Status};

use crate::{
    Cluster, Instance, InstanceHandle, InstanceId, ListVersion, Log, Object, PolicyRule, ResourceId, Step,
    StoreKey, User, Users, WaitState, Watch, WatchItem, WatchState,
};

renamed_items! {
    pub(crate) mod root in crate {
        type Fits = RequestFilter;
        type Right = PolicyRule;
        type Written = WriteOutcome;
        use InstanceLag as Pace;
        use LogDisruption as Upheaval;
        use WaitState as Patience;
        use WatchState as Then;
    }
}

renamed_methods! {
    impl Cluster {
        fn get(
            &mut self,
            (id, resource): (InstanceId, ResourceId),
            (key, version): (&StoreKey, ListVersion),
            wait: WaitState
        ) -> Result<Step<Arc<Object>>, Status> = get_object(id, resource, key, version, wait);
        fn read_on(&mut self, id: InstanceId, watch: &mut Watch, max: usize)
            -> (Vec<WatchItem>, WatchState) = poll_watch;
        fn notice_progress(&mut self) = notify_progress;
    }
    impl Instance { fn shown(&self, log: &Log, resource: ResourceId) -> ResourceVersion = cache_revision; }
    impl InstanceHandle {
        fn fail_with(&self, resource: ResourceId, times: u32, (code, retry_after): (u16, u32))
            = fail_watches(resource, times, code, retry_after);
    }
    impl User { fn may(self, rule: PolicyRule) -> Self = with_rule; }
    impl Users { fn who(&self, authorization: Option<&str>) -> Option<User> = authenticate; }
}

#[doc(hidden)]
impl Log {
    #[deprecated = "use `objects_at`"]
    pub fn scan<'a>(
        &'a self,
        resource: ResourceId,
        (prefix, from): (&'a str, &'a str),
        at: ResourceVersion,
    ) -> impl Iterator<Item = &'a Arc<Object>> {
        self.objects_at(resource, prefix, from, at)
    }
}
