//! Lists and watches through the proxy. Each must come from a mirror, and have exactly the script's bytes.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use memchr::memmem;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use weir_bench::harness::scripted::{CollectionShape, ExactStream, LISTED_AT, Script};
use weir_bench::load::client::{ApiRequest, LoadClient, ResponseBody};
use weir_bench::load::collection::quote;
use weir_bench::load::decode::DecodedList;
use weir_daemon::Lifecycle;

const PODS: &str = "/api/v1/pods";
const ITEMS: &[u8] = br#""items":["#;
/// Page size, as in kubectl and client-go.
const PAGE_SIZE: u64 = 500;
const CONCURRENT_OPENINGS: usize = 32;
const POLL_INTERVAL: Duration = Duration::from_millis(1);

/// The clients of the proxy.
pub(super) struct Readers {
    client: LoadClient,
    script: Arc<Script>,
    shape: CollectionShape,
    /// The number of updates, which all precede the lists.
    updates: u64,
    /// The revision of each object after the updates.
    revisions: Arc<[u64]>,
    deliveries: Arc<Deliveries>,
}

/// The events and the first error of all watches.
#[derive(Default)]
struct Deliveries {
    count: AtomicU64,
    error: Mutex<Option<anyhow::Error>>,
}

impl Readers {
    pub(super) fn new(client: LoadClient, script: Arc<Script>, updates: u64) -> Self {
        let revisions = script.revisions(updates);
        Self { client, shape: script.shape(), script, updates, revisions, deliveries: Arc::default() }
    }

    /// Opens a watch of each node's pods.
    pub(super) async fn open_watches(&self, lifecycle: &Lifecycle) -> Result<()> {
        let openings = stream::iter(0..self.shape.nodes).map(|watcher| self.open_watch(watcher, lifecycle));
        openings.buffer_unordered(CONCURRENT_OPENINGS).try_collect().await
    }

    async fn open_watch(&self, watcher: u64, lifecycle: &Lifecycle) -> Result<()> {
        let (path, _) = self.script.watch(watcher);
        let body = self.get(&path).await?;
        let expected = ExactStream::of_watch(self.script.clone(), watcher);
        let deliveries = self.deliveries.clone();
        lifecycle.spawn("watcher", async move {
            if let Err(error) = deliveries.follow(body, expected).await {
                deliveries.error.lock().get_or_insert(error.context(path));
            }
        });
        Ok(())
    }

    /// Releases the updates at `rate` a second, and waits until each has reached its watch.
    pub(super) async fn deliver_updates(&self, rate: u64) -> Result<()> {
        let started = Instant::now();
        while self.delivered()? < self.updates {
            let due = (started.elapsed().as_secs_f64() * rate as f64) as u64;
            self.script.release(due.min(self.updates));
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// The number of events so far. Fails if a watch has ended or was wrong.
    pub(super) fn delivered(&self) -> Result<u64> {
        let error = self.deliveries.error.lock().take();
        error.map_or_else(|| Ok(self.deliveries.count.load(Ordering::Relaxed)), Err)
    }

    /// One consistent list of all objects.
    pub(super) async fn list_whole(&self) -> Result<()> {
        let next = self.list(PODS, 0..self.shape.objects).await?;
        ensure!(next.is_empty(), "a list without a limit has a continue token");
        Ok(())
    }

    /// One consistent list of all objects, in pages.
    pub(super) async fn list_pages(&self) -> Result<()> {
        let mut path = format!("{PODS}?limit={PAGE_SIZE}");
        for first in (0..self.shape.objects).step_by(PAGE_SIZE as usize) {
            let end = self.shape.objects.min(first + PAGE_SIZE);
            let next = self.list(&path, first..end).await?;
            ensure!(
                next.is_empty() == (end == self.shape.objects),
                "wrong continue token after {end} objects"
            );
            path = format!("{PODS}?limit={PAGE_SIZE}&continue={}", quote(&next));
        }
        Ok(())
    }

    /// Lists the pods of each of the first `count` nodes, as a starting agent does.
    pub(super) async fn list_nodes(&self, count: u64) -> Result<()> {
        for node in 0..count {
            let path = format!("{PODS}?resourceVersion=0&fieldSelector=spec.nodeName%3Dnode-{node:05}");
            self.list(&path, (node..self.shape.objects).step_by(self.shape.nodes as usize)).await?;
        }
        Ok(())
    }

    /// Verifies that a list has the objects with these numbers, and returns its continue token.
    async fn list(&self, path: &str, numbers: impl Iterator<Item = u64> + Send + 'static) -> Result<String> {
        let mut body = self.get(path).await?;
        let mut start = Vec::new();
        let items_at = loop {
            start.extend_from_slice(&body.next().await?.with_context(|| format!("{path} has no items"))?);
            if let Some(at) = memmem::find(&start, ITEMS) {
                break at + ITEMS.len();
            }
        };
        let head = DecodedList::parse(&[&start[..items_at], b"]}".as_slice()].concat())?;
        ensure!(head.rv.get() == LISTED_AT.get() + self.updates, "{path} has the revision {}", head.rv);
        let mut expected = ExactStream::of_items(self.script.clone(), self.revisions.clone(), numbers);
        expected.verify(&start[items_at..]).with_context(|| path.to_owned())?;
        while let Some(chunk) = body.next().await? {
            expected.verify(&chunk).with_context(|| path.to_owned())?;
        }
        ensure!(expected.is_complete(), "{path} ended early");
        Ok(head.next)
    }

    async fn get(&self, path: &str) -> Result<ResponseBody> {
        let response = self.client.send(&ApiRequest::get(path)).await?;
        ensure!(
            response.answered_by.starts_with("mirror"),
            "{path} was answered by {}",
            response.answered_by
        );
        Ok(response.body)
    }
}

impl Deliveries {
    async fn follow(&self, mut body: ResponseBody, mut expected: ExactStream) -> Result<()> {
        while let Some(chunk) = body.next().await? {
            self.count.fetch_add(expected.verify(&chunk)?, Ordering::Relaxed);
        }
        bail!("the watch ended")
    }
}
