//! A herd of informers whose mirror is missing.

use futures_util::future::join_all;

use super::World;
use crate::stream::WatchStream;

const STREAMING: &str =
    "watch=1&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan";

impl World {
    /// Starts 200 informers of one namespace's config maps at once, and waits until all have synced.
    pub(crate) async fn sync_informers(&self, answered_by: &str) -> Vec<WatchStream> {
        let path = format!("/api/v1/namespaces/team-1/configmaps?{STREAMING}");
        let sync = async |_| {
            let mut informer = self.client.watch(&path).await;
            assert_eq!(informer.answered_by(), answered_by);
            informer.initial_lines().await;
            informer
        };
        join_all((0..200).map(sync)).await
    }

    /// Asserts that an informer of all config maps, which must be large, waits for the initial events of another.
    pub(crate) async fn assert_large_informers_take_turns(&self) {
        let path = format!("/api/v1/configmaps?{STREAMING}");
        let mut first = self.client.with_small_window().watch(&path).await;
        assert_eq!(self.client.open(&format!("{path}&timeout=300ms")).await.code, 429);
        first.initial_lines().await;
        self.client.watch(&path).await.initial_lines().await;
    }
}
