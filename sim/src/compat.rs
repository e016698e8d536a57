//! Released names that forward to the current ones.

use std::sync::Arc;

use weir_core::{ResourceVersion, Status};

use crate::{
    Cluster, Instance, InstanceHandle, InstanceId, ListVersion, Log, Object, PolicyRule, ResourceId, Step,
    StoreKey, User, Users, WaitState, Watch, WatchItem, WatchState,
};

impl Cluster {
    #[doc(hidden)]
    pub fn get(
        &mut self,
        (id, resource): (InstanceId, ResourceId),
        (key, version): (&StoreKey, ListVersion),
        wait: WaitState,
    ) -> Result<Step<Arc<Object>>, Status> {
        self.get_object(id, resource, key, version, wait)
    }

    #[doc(hidden)]
    pub fn read_on(&mut self, id: InstanceId, watch: &mut Watch, max: usize) -> (Vec<WatchItem>, WatchState) {
        self.poll_watch(id, watch, max)
    }

    #[doc(hidden)]
    pub fn notice_progress(&mut self) {
        self.notify_progress();
    }
}

impl Instance {
    #[doc(hidden)]
    pub fn shown(&self, log: &Log, resource: ResourceId) -> ResourceVersion {
        self.cache_revision(log, resource)
    }
}

impl InstanceHandle {
    #[doc(hidden)]
    pub fn fail_with(&self, resource: ResourceId, times: u32, (code, retry_after): (u16, u32)) {
        self.fail_watches(resource, times, code, retry_after);
    }
}

impl Log {
    #[doc(hidden)]
    pub fn scan<'a>(
        &'a self,
        resource: ResourceId,
        (prefix, from): (&'a str, &'a str),
        at: ResourceVersion,
    ) -> impl Iterator<Item = &'a Arc<Object>> {
        self.objects_at(resource, prefix, from, at)
    }
}

impl User {
    #[doc(hidden)]
    #[must_use]
    pub fn may(self, rule: PolicyRule) -> Self {
        self.with_rule(rule)
    }
}

impl Users {
    #[doc(hidden)]
    pub fn who(&self, authorization: Option<&str>) -> Option<User> {
        self.authenticate(authorization)
    }
}
