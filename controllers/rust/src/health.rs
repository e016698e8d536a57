//! Notices that a cache cannot work: its kind is forbidden, or nothing reads its triggers.

use std::fmt::Debug;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use kube::api::{ListParams, WatchParams};
use kube::{Api, Resource};
use kube_runtime::watcher;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::error::Error;
use crate::ownership::Ownership;

/// Counts the polls of a trigger stream.
#[derive(Debug, Default)]
pub(crate) struct Polls(AtomicU64);

impl Polls {
    pub(crate) fn record(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }

    pub(crate) fn count(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// The HTTP status behind a watcher's error.
pub(crate) fn status_code(error: &watcher::Error) -> Option<u16> {
    match error {
        watcher::Error::WatchError(status)
        | watcher::Error::InitialListFailed(kube::Error::Api(status))
        | watcher::Error::WatchStartFailed(kube::Error::Api(status))
        | watcher::Error::WatchFailed(kube::Error::Api(status)) => Some(status.code),
        _ => None,
    }
}

/// Fails if the server forbids a list or a watch. Any other error may pass, and is left to the cache.
pub(crate) async fn check_access<K>(api: Api<K>, config: watcher::Config) -> Result<(), Error>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned,
{
    let watcher::Config { label_selector, field_selector, .. } = config;
    let watch = WatchParams {
        label_selector: label_selector.clone(),
        field_selector: field_selector.clone(),
        timeout: Some(1),
        ..WatchParams::default()
    };
    let list = ListParams { label_selector, field_selector, limit: Some(1), ..ListParams::default() };
    let revision = match api.list(&list).await {
        Ok(page) => page.metadata.resource_version.unwrap_or_default(),
        Err(error) => return unless_forbidden::<K>("list", &error),
    };
    match api.watch(&watch, &revision).await {
        Ok(_) => Ok(()),
        Err(error) => unless_forbidden::<K>("watch", &error),
    }
}

fn unless_forbidden<K: Resource<DynamicType = ()>>(verb: &str, error: &kube::Error) -> Result<(), Error> {
    match error {
        kube::Error::Api(status) if status.code == 403 => Err(Error::SetUp(format!(
            "cannot {verb} the sharded kind {} ({}); grant list and watch on {}",
            K::kind(&()),
            status.message,
            K::plural(&())
        ))),
        _ => Ok(()),
    }
}

/// Makes the member leave if triggers wait for the sync limit and their stream is not polled.
pub(crate) async fn require_reader<K: Resource<DynamicType = ()>>(
    ownership: Arc<Ownership>,
    triggers: mpsc::Sender<impl Sized>,
    polls: Weak<Polls>,
) {
    let times = ownership.times;
    let count = || polls.upgrade().map(|polls| polls.count());
    let mut read_at = Instant::now();
    while read_at.elapsed() < times.sync_limit {
        let before = count();
        tokio::time::sleep(times.renew).await;
        if count() != before || triggers.is_closed() || triggers.capacity() == triggers.max_capacity() {
            read_at = Instant::now();
        }
    }
    ownership.leave(Some(Error::SetUp(format!(
        "nothing has read the triggers of {} for {:?}; run their controller, or drop them",
        K::kind(&()),
        times.sync_limit
    ))));
}
