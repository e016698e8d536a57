//! The cache of a sharded kind: the stock watcher, restarted when the member's slots change.

use std::collections::HashMap;
use std::fmt::Debug;
use std::pin::pin;
use std::sync::{Arc, Weak};

use backon::{BackoffBuilder, ExponentialBuilder};
use futures_util::{StreamExt, stream};
use kube::{Api, Resource};
use kube_runtime::reflector::store::Writer;
use kube_runtime::reflector::{ObjectRef, Store};
use kube_runtime::watcher::{self, Event, InitialListStrategy, ListSemantic};
use serde::de::DeserializeOwned;
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::error::Error;
use crate::health::{self, Polls, status_code};
use crate::key::Key;
use crate::ownership::{CacheId, Ownership, Target};
use crate::selector::{Selecting, is_refusal};
use crate::slots::Slots;
use crate::triggers::Triggers;

/// Triggers that the controller has not taken yet. They share their objects with the store. With more, the cache waits.
const TRIGGER_BUFFER: usize = 1024;

pub(crate) fn qualified_kind<K: Resource<DynamicType = ()>>() -> String {
    format!("{}.{}", K::kind(&()), K::group(&())).trim_end_matches('.').to_owned()
}

pub(crate) struct Cache<K: Resource<DynamicType = ()> + Clone + 'static> {
    ownership: Arc<Ownership>,
    id: CacheId,
    key: Key,
    api: Api<K>,
    config: watcher::Config,
    writer: Writer<K>,
    pub(crate) store: Store<K>,
    triggers: mpsc::Sender<Arc<K>>,
    /// Gone when the program has dropped the triggers.
    pub(crate) polls: Weak<Polls>,
    changed: watch::Receiver<()>,
    /// The first error since a watch last worked.
    failing_since: Option<Instant>,
    has_reported_owner: bool,
}

impl<K> Cache<K>
where
    K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
{
    pub(crate) fn new(
        ownership: Arc<Ownership>,
        key: Key,
        api: Api<K>,
        mut config: watcher::Config,
    ) -> (Self, Triggers<K>) {
        // Any other list may come from a cache that lacks the last owner's writes.
        config.list_semantic = ListSemantic::MostRecent;
        config.initial_list_strategy = InitialListStrategy::ListWatch;
        let primary_version = (key == Key::Primary).then(|| K::api_version(&()).into_owned());
        let id = ownership.add_cache(K::kind(&()).into_owned(), primary_version);
        if key == Key::Owned {
            ownership.children.declare(qualified_kind::<K>());
        }
        let openings = Arc::clone(&ownership.openings);
        let changed = ownership.subscribe();
        let writer = Writer::<K>::new(());
        let store = writer.as_reader();
        let (triggers, receiver) = mpsc::channel(TRIGGER_BUFFER);
        let polls = Arc::new(Polls::default());
        let cache = Self {
            ownership,
            id,
            key,
            api,
            config,
            writer,
            store,
            triggers,
            polls: Arc::downgrade(&polls),
            changed,
            failing_since: None,
            has_reported_owner: false,
        };
        (cache, Triggers { receiver, polls, key, openings })
    }

    pub(crate) async fn run(mut self) {
        let reader = health::require_reader(
            Arc::clone(&self.ownership),
            self.triggers.clone(),
            Weak::clone(&self.polls),
        );
        let follow = async {
            loop {
                let target = self.ownership.target();
                self.follow(target).await;
            }
        };
        tokio::join!(reader, follow);
    }

    /// Lists and watches the target's slots. Returns when they change, or when a new list is needed.
    async fn follow(&mut self, target: Target) {
        let selector = target.slots.selector(self.key.field());
        let path = self.api.resource_url().to_owned();
        let selecting =
            Selecting::new(self.api.clone().into_client(), path, &selector, self.ownership.times.poll);
        let mut events = if target.slots.is_empty() {
            self.failing_since = None;
            stream::iter([Ok(Event::Init), Ok(Event::InitDone)]).chain(stream::pending()).boxed()
        } else {
            watcher::watcher(Api::<K>::all(Arc::clone(&selecting).client()), self.config.clone()).boxed()
        };
        let poll = self.ownership.times.poll;
        // The jitter adds up to the whole delay.
        let backoff = ExponentialBuilder::new()
            .with_min_delay(poll / 4)
            .with_max_delay(poll * 4)
            .with_jitter()
            .without_max_times();
        let mut delays = backoff.build();
        let mut retry = pin!(tokio::time::sleep_until(Instant::now()));
        let mut is_paused = false;
        let mut must_list = false;
        // Only the waits are cancelled. An event that is in the store but has caused no trigger would be lost.
        while self.ownership.target() == target && (is_paused || !must_list) {
            let event = tokio::select! {
                _ = self.changed.changed() => None,
                () = &mut retry, if is_paused => {
                    is_paused = false;
                    None
                }
                event = events.next(), if !is_paused => event,
            };
            match event {
                None => {
                    let opened = self.ownership.take_opened(self.id);
                    self.enqueue(opened).await;
                }
                Some(Ok(event)) => {
                    if !matches!(event, Event::Init | Event::InitApply(_)) {
                        delays = backoff.build();
                    }
                    if matches!(event, Event::Apply(_) | Event::Delete(_)) {
                        self.failing_since = None;
                    }
                    self.apply(event, target).await;
                }
                Some(Err(error)) => {
                    must_list = self.handle_error(&error, &selecting);
                    is_paused = true;
                    retry.as_mut().reset(Instant::now() + delays.next().unwrap_or(poll));
                }
            }
        }
        self.note_recovery(&selecting);
    }

    /// A watch without events has worked if it lasted for a while.
    fn note_recovery(&mut self, selecting: &Selecting) {
        if selecting
            .take_watching_since()
            .is_some_and(|since| since.elapsed() >= self.ownership.times.deadline)
        {
            self.failing_since = None;
        }
    }

    /// Makes the member leave if the errors have gone on for too long, because its open slots miss every change.
    fn count_failure(&mut self, error: &watcher::Error) {
        let times = self.ownership.times;
        let limit = match status_code(error) {
            // A new list follows, which brings the changes.
            Some(410) if !matches!(error, watcher::Error::InitialListFailed(_)) => return,
            Some(403) => times.expiry,
            _ => times.sync_limit,
        };
        if self.failing_since.get_or_insert_with(Instant::now).elapsed() >= limit {
            let kind = K::kind(&()).into_owned();
            self.ownership.leave(Some(Error::Sync { kind, limit, cause: error.to_string() }));
        }
    }

    /// Returns true if the watcher must start again.
    fn handle_error(&mut self, error: &watcher::Error, selecting: &Selecting) -> bool {
        let kind = K::kind(&());
        tracing::warn!(%error, %kind, "cannot list or watch a sharded kind; retrying");
        self.ownership.report(self.id, error.to_string());
        self.note_recovery(selecting);
        self.count_failure(error);
        if matches!(error, watcher::Error::WatchError(status) if is_refusal(status.code)) {
            selecting.refuse();
        }
        // The watcher lists again after a 410 inside a watch, but not after a 410 in place of one.
        matches!(error, watcher::Error::WatchStartFailed(kube::Error::Api(status)) if status.code == 410)
    }

    /// `owns_stream` follows every owner reference, but only the controlling owner's member is sure to see the child.
    /// This is no reason to leave: whoever may edit a child could then stop the group.
    fn report_other_owner(&mut self, child: &K) {
        if self.key == Key::Primary || self.has_reported_owner {
            return;
        }
        let mut others =
            child.meta().owner_references.iter().flatten().filter(|owner| owner.controller != Some(true));
        if let Some(owner) = others.find(|owner| self.ownership.is_primary(&owner.api_version, &owner.kind)) {
            self.has_reported_owner = true;
            tracing::error!(
                child = ?ObjectRef::from_obj(child).to_string(),
                owner = ?owner.name,
                "an owner that is not the controller misses its child; set `controller: true` in the reference, or \
                 watch the kind with `owns` and do not declare it as owned"
            );
        }
    }

    async fn apply(&mut self, event: Event<K>, target: Target) {
        if let Event::InitApply(object) | Event::Apply(object) = &event {
            self.report_other_owner(object);
        }
        let is_held = |object: &K| target.slots.has(self.key.slot(object));
        let (object, exists) = match event {
            Event::InitApply(object) if !is_held(&object) => return self.ownership.count_dropped(),
            Event::InitApply(_) | Event::Init => return self.writer.apply_watcher_event(&event),
            Event::InitDone => return self.replace(target).await,
            Event::Apply(object) => {
                let exists = is_held(&object);
                (object, exists)
            }
            Event::Delete(object) => (object, false),
        };
        let reference = ObjectRef::from_obj(&object);
        let old = self.store.get(&reference);
        if !exists && old.is_none() {
            return self.ownership.count_dropped();
        }
        self.writer.apply_watcher_event(&if exists { Event::Apply(object) } else { Event::Delete(object) });
        let new = self.store.get(&reference);
        self.count_child(old.as_deref(), new.as_deref());
        self.trigger(old, new, self.ownership.open_slots()).await;
    }

    /// Puts the list into the store, and only then triggers the objects that it changed.
    async fn replace(&mut self, target: Target) {
        let entry = |object: Arc<K>| (ObjectRef::from_obj(&*object), object);
        let mut before: HashMap<_, _> = self.store.state().into_iter().map(entry).collect();
        self.writer.apply_watcher_event(&Event::InitDone);
        let mut changes = Vec::new();
        for new in self.store.state() {
            let old = before.remove(&ObjectRef::from_obj(&*new));
            let is_unchanged = old.as_ref().is_some_and(|old| {
                old.meta().uid == new.meta().uid && old.meta().resource_version == new.meta().resource_version
            });
            if !is_unchanged {
                changes.push((old, Some(new)));
            }
        }
        changes.extend(before.into_values().map(|old| (Some(old), None)));
        for (old, new) in &changes {
            self.count_child(old.as_deref(), new.as_deref());
        }
        let open = self.ownership.open_slots();
        self.ownership.confirm(self.id, target);
        for (old, new) in changes {
            self.trigger(old, new, open).await;
        }
    }

    fn count_child(&self, old: Option<&K>, new: Option<&K>) {
        if self.key == Key::Owned {
            let owner = |child| self.key.uid::<K>(child);
            self.ownership.children.change(&qualified_kind::<K>(), old.map(owner), new.map(owner));
        }
    }

    /// Reports a change of the store. A slot that was not open after the change has all its objects enqueued later.
    async fn trigger(&self, old: Option<Arc<K>>, new: Option<Arc<K>>, open: Slots) {
        let new_uid = new.as_deref().map(|new| self.key.uid(new));
        // An owner must hear of a child that it has lost.
        let lost = old.filter(|old| self.key == Key::Owned && new_uid != Some(self.key.uid(&**old)));
        for object in [lost, new].into_iter().flatten() {
            if open.has(self.key.slot(&*object)) {
                // The program may have dropped the triggers.
                let _ = self.triggers.send(object).await;
            }
        }
    }

    async fn enqueue(&self, opened: Slots) {
        if self.key == Key::Primary && !opened.is_empty() {
            for object in self.store.state() {
                self.trigger(None, Some(object), opened).await;
            }
        }
    }
}
