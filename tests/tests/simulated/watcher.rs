//! An informer-like client that resumes at random positions and records what it observes for the checker.
//! After a 410 it relists and starts a new record.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::interval;
use weir_core::ResourceVersion;
use weir_core::message::EventKind;
use weir_sim::Seed;
use weir_tests::checker::{Item, ObservedList, Watch};

use crate::client::{Client, StreamingResponse, TIMEOUT, header, is_mirror_header};
use crate::network::timeout;
use crate::oracle::{Oracle, Selection};
use crate::stream::{Event, WatchStream};
use crate::world::World;

/// How a watcher gets its initial state, at first and after a 410.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SyncMode {
    /// A list at `resourceVersion=0`.
    List,
    /// The initial events of a WatchList.
    Stream,
}

/// When a watcher resumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ResumePolicy {
    /// After every few events.
    Often,
    /// When its stream has ended.
    WhenEnded,
}

/// Everything that a watcher observed.
#[derive(Clone, Default, Debug)]
pub(crate) struct WatcherLog {
    /// One initial state and the watch that followed it, per sync.
    pub(crate) rounds: Vec<(ObservedList, Watch)>,
    /// The number of resumes.
    pub(crate) resumes: usize,
    /// The number of aborted streams.
    pub(crate) breaks: usize,
    /// The number of failed requests.
    pub(crate) refusals: usize,
}

/// A handle to a running watcher.
pub(crate) struct Watcher {
    selection: Selection,
    target: watch::Sender<Option<ResourceVersion>>,
    observed: Arc<Mutex<WatcherLog>>,
    task: AbortHandle,
}

struct WatcherTask {
    client: Client,
    selection: Selection,
    start: SyncMode,
    resumes: ResumePolicy,
    seed: Seed,
    target: watch::Receiver<Option<ResourceVersion>>,
    observed: Arc<Mutex<WatcherLog>>,
    /// Whether a mirror has answered the latest request.
    is_mirrored: bool,
    /// The last revision from a mirror. The apiserver's `resourceVersion=0` may be behind it, or ahead.
    mirror_position: ResourceVersion,
}

impl WatcherLog {
    fn position(&self) -> ResourceVersion {
        self.rounds.last().map_or_default(|(_, watch)| watch.position())
    }

    /// The number of events received.
    pub(crate) fn events(&self) -> usize {
        let items = self.rounds.iter().flat_map(|(_, watch)| &watch.items);
        items.filter(|item| matches!(item, Item::Event(_))).count()
    }
}

impl Watcher {
    /// Starts a watcher and waits for its initial state.
    pub(crate) async fn start(
        world: &World,
        selection: Selection,
        start: SyncMode,
        resumes: ResumePolicy,
        seed: u64,
    ) -> Self {
        let (target, target_receiver) = watch::channel(None);
        let observed = Arc::default();
        let mut watcher = WatcherTask {
            client: world.client.clone(),
            selection: selection.clone(),
            start,
            resumes,
            seed: Seed::new(seed),
            target: target_receiver,
            observed: Arc::clone(&observed),
            is_mirrored: false,
            mirror_position: ResourceVersion::default(),
        };
        let stream = watcher.list_and_watch().await;
        let task = world.tasks.spawn("watcher", async move { watcher.run(stream).await });
        Self { selection, target, observed, task }
    }

    /// A copy of the log so far.
    pub(crate) fn observed(&self) -> WatcherLog {
        self.observed.lock().unwrap().clone()
    }

    /// The revision from which the watcher would resume.
    pub(crate) fn position(&self) -> ResourceVersion {
        self.observed.lock().unwrap().position()
    }

    /// Waits for the selection's last event, then checks and returns the log.
    pub(crate) async fn finish(self, world: &World, oracle: &Oracle) -> WatcherLog {
        let target = oracle.last_event(&self.selection, ResourceVersion::ZERO).unwrap_or_default();
        self.target.send_replace(Some(target));
        let description = format!("{:?} reaches {target}", self.selection);
        world.until(&description, || self.task.is_finished()).await;
        assert!(self.position() >= target, "{description}: a watcher panicked");
        let mut observed = self.observed();
        if let Some((_, last)) = observed.rounds.last_mut() {
            last.complete_to = target;
        }
        for (listing, watch) in &observed.rounds {
            oracle.check_list(&self.selection, listing);
            oracle.check_watch(&self.selection, watch);
        }
        observed
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl WatcherTask {
    async fn run(mut self, mut stream: WatchStream) {
        let mut left = self.events_until_resume();
        while !self.is_done() {
            let event = tokio::select! {
                event = stream.next_without_timeout() => event,
                _ = self.target.changed() => continue,
            };
            match event {
                Event::Change(_) | Event::Bookmark { .. } => {
                    self.record(&event);
                    left = left.saturating_sub(1);
                    if left == 0 && self.resumes == ResumePolicy::Often {
                        stream = self.resume().await;
                        left = self.events_until_resume();
                    }
                }
                Event::End => stream = self.resume().await,
                Event::Break => {
                    self.observed.lock().unwrap().breaks += 1;
                    stream = self.resume().await;
                }
                Event::Error { code: 410, .. } => stream = self.list_and_watch().await,
                Event::Error { .. } => panic!("{:?}: {event:?}", self.selection),
            }
        }
    }

    /// Gets the initial state and returns the watch that follows it.
    async fn list_and_watch(&mut self) -> WatchStream {
        let (listing, stream) = match self.start {
            SyncMode::List => {
                let path = self.selection.path("resourceVersion=0");
                let list = loop {
                    if let Some(list) = self.open_with_retry(&path).await.try_buffer().await {
                        break list;
                    }
                };
                let (meta, items) = self.selection.collection.items(&list);
                let listing = self.bounded(ObservedList { at: meta.at(), items, ..ObservedList::default() });
                let stream = self.open(listing.at).await;
                (listing, stream)
            }
            SyncMode::Stream => self.initial_events().await,
        };
        let watch = Watch::starting_at(listing.at);
        self.observed.lock().unwrap().rounds.push((listing, watch));
        stream
    }

    /// Requires of a state that a mirror has just sent that it does not go back.
    fn bounded(&mut self, mut listing: ObservedList) -> ObservedList {
        if self.is_mirrored {
            listing.not_older_than = std::mem::replace(&mut self.mirror_position, listing.at);
        }
        listing
    }

    async fn initial_events(&mut self) -> (ObservedList, WatchStream) {
        let query = "watch=1&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&resourceVersion=0\
                     &allowWatchBookmarks=true";
        let path = self.selection.path(query);
        let mut stream = WatchStream::new(&path, self.open_with_retry(&path).await);
        let mut listing = ObservedList::default();
        loop {
            match stream.next().await {
                Event::Change(seen) => {
                    assert_eq!(seen.kind, EventKind::Added, "an initial event");
                    listing.items.push(seen.version);
                }
                Event::Bookmark { at, is_initial_events_end: true } => {
                    listing.at = at;
                    return (self.bounded(listing), stream);
                }
                // The initial state is incomplete, so start over.
                Event::End | Event::Break | Event::Error { .. } => {
                    listing = ObservedList::default();
                    stream = WatchStream::new(&path, self.open_with_retry(&path).await);
                }
                Event::Bookmark { .. } => panic!("{:?}: a bookmark among the initial events", self.selection),
            }
        }
    }

    async fn resume(&mut self) -> WatchStream {
        self.observed.lock().unwrap().resumes += 1;
        self.open(self.position()).await
    }

    async fn open(&mut self, after: ResourceVersion) -> WatchStream {
        let path = self.selection.path(&format!("watch=1&allowWatchBookmarks=true&resourceVersion={after}"));
        WatchStream::new(&path, self.open_with_retry(&path).await)
    }

    /// Retries until the status is 200, and counts the failures.
    async fn open_with_retry(&mut self, path: &str) -> StreamingResponse {
        let mut tick = interval(Duration::from_millis(20));
        let retries = async {
            loop {
                tick.tick().await;
                match self.client.try_open(path).await {
                    Some(response) if response.code == 200 => {
                        self.is_mirrored = is_mirror_header(header(&response.headers, "weir-answered-by"));
                        return response;
                    }
                    _ => self.observed.lock().unwrap().refusals += 1,
                }
            }
        };
        timeout(TIMEOUT, retries).await.unwrap_or_else(|_| panic!("{path}: refused for too long"))
    }

    fn record(&mut self, event: &Event) {
        let mut observed = self.observed.lock().unwrap();
        let (_, watch) = observed.rounds.last_mut().expect("the initial state precedes events");
        let previous = watch.position();
        watch.items.extend(event.item());
        if self.is_mirrored && watch.position() > previous {
            self.mirror_position = watch.position();
        }
    }

    fn position(&self) -> ResourceVersion {
        self.observed.lock().unwrap().position()
    }

    fn is_done(&self) -> bool {
        self.target.borrow().is_some_and(|target| self.position() >= target)
    }

    fn events_until_resume(&mut self) -> usize {
        1 + self.seed.below(12)
    }
}
