//! Counts the Events that etcd did not have to scan, because a mirror served a read.
//!
//! Events have no watch cache, so etcd reads all those of a namespace for a list, whatever its selectors. A page ends the
//! scan once it is full. It counts only with its own objects, which is too little if it has a selector.

use weir_core::options::{ListAt, ListIntent};

use super::MirrorRead;
use crate::freshness::scope::ReadScope;
use crate::response::list::ListMeta;

impl MirrorRead<'_> {
    /// Counts a list. The last page of several is left out, since its length is not known yet.
    pub(super) async fn count_unscanned_list(&self, scope: &ReadScope, list: &ListIntent, meta: &ListMeta) {
        let full_page = list.limit.filter(|_| !meta.continue_token.is_empty());
        match full_page {
            Some(limit) if self.is_scan(scope) => {
                self.output().add_unscanned_events(usize::try_from(limit.get()).unwrap_or(usize::MAX));
            }
            None if !matches!(list.at, ListAt::Continue(_)) => self.count_unscanned_scope(scope).await,
            Some(_) | None => {}
        }
    }

    /// Counts a read of the whole scope, such as the initial events of a watch.
    pub(super) async fn count_unscanned_scope(&self, scope: &ReadScope) {
        if self.is_scan(scope)
            && let Some(epoch) = self.mirror.epoch()
            && let Some(events) = epoch.events_in(scope.namespace.as_ref()).await
        {
            self.output().add_unscanned_events(events);
        }
    }

    fn is_scan(&self, scope: &ReadScope) -> bool {
        !self.mirror.kind_facts().has_watch_cache
            && !scope.interest.scope.is_one_object(self.mirror.spec().is_namespaced)
    }
}
