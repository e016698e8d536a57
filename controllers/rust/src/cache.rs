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
use crate::slots::{Slots, slot_of};
use crate::successors::Successors;
use crate::suspects::{Name, Suspects};
use crate::triggers::{Trigger, Triggers};
use crate::wake::Wake;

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
    triggers: mpsc::Sender<Trigger<K>>,
    /// Gone when the program has dropped the triggers.
    pub(crate) polls: Weak<Polls>,
    changed: watch::Receiver<()>,
    /// The first error since a watch last worked.
    failing_since: Option<Instant>,
    has_reported_owner: bool,
    /// Stays empty unless the kind is primary.
    suspects: Arc<Suspects>,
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
        let suspects = Arc::new(Suspects::new::<K>());
        let primary =
            (key == Key::Primary).then(|| (K::api_version(&()).into_owned(), Arc::clone(&suspects)));
        let id = ownership.add_cache(K::kind(&()).into_owned(), primary);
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
            suspects,
        };
        (cache, Triggers { receiver, is_woken: Arc::default(), polls, key, openings })
    }

    pub(crate) async fn run(mut self) {
        let reader = health::require_reader::<K>(
            Arc::clone(&self.ownership),
            self.triggers.clone(),
            Weak::clone(&self.polls),
        );
        let successors = Successors {
            ownership: Arc::clone(&self.ownership),
            suspects: Arc::clone(&self.suspects),
            api: self.api.clone(),
            config: self.config.clone(),
            store: self.store.clone(),
        };
        let follow = async {
            loop {
                let target = self.ownership.target();
                self.follow(target).await;
            }
        };
        tokio::join!(reader, successors.run(), follow);
    }

    /// Lists and watches the target's slots. Returns when they change, or when a new list is needed.
    async fn follow(&mut self, target: Target) {
        let selector = self.key.field().map(|field| target.slots.selector(field));
        let path = self.api.resource_url().to_owned();
        let selecting = Selecting::new(
            self.api.clone().into_client(),
            path,
            selector.as_deref(),
            self.ownership.times.poll,
        );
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
                    self.enqueue(self.ownership.take_opened(self.id), self.ownership.take_woken(self.id))
                        .await;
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
        if self.key != Key::Controlled || self.has_reported_owner {
            return;
        }
        let mut others =
            child.meta().owner_references.iter().flatten().filter(|owner| owner.controller != Some(true));
        if let Some(owner) =
            others.find(|owner| !self.ownership.suspects(&owner.api_version, &owner.kind).is_empty())
        {
            self.has_reported_owner = true;
            tracing::error!(
                child = ?ObjectRef::from_obj(child).to_string(),
                owner = ?owner.name,
                "an owner that is not the controller misses its child; set `controller: true` in the reference, or \
                 declare the kind with `owned`"
            );
        }
    }

    async fn apply(&mut self, event: Event<K>, target: Target) {
        if let Event::InitApply(object) | Event::Apply(object) = &event {
            self.report_other_owner(object);
        }
        let is_held = |object: &K| self.key.is_in(target.slots, object);
        let (object, exists) = match event {
            Event::InitApply(object) if !is_held(&object) => return self.count_dropped(),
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
            return self.count_dropped();
        }
        self.writer.apply_watcher_event(&if exists { Event::Apply(object) } else { Event::Delete(object) });
        let new = self.store.get(&reference);
        self.trigger(old, new, self.ownership.open_slots()).await;
    }

    fn count_dropped(&self) {
        if self.key.field().is_some() {
            self.ownership.count_dropped();
        }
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
        let open = self.ownership.open_slots();
        self.ownership.confirm(self.id, target);
        for (old, new) in changes {
            self.trigger(old, new, open).await;
        }
    }

    /// Reports a change of the store. A slot that was not open after the change has all its objects enqueued later.
    async fn trigger(&self, old: Option<Arc<K>>, new: Option<Arc<K>>, open: Slots) {
        let is_kept =
            |uid: &str| new.as_deref().is_some_and(|new| self.key.uids(new).any(|kept| kept == uid));
        let has_lost_uid = old.as_deref().is_some_and(|old| !self.key.uids(old).all(is_kept));
        // Other children of an owner that is not cached, as one outside the selector, may change all the time.
        let is_finalized = new.as_deref().is_some_and(|new| new.meta().deletion_timestamp.is_some());
        if let Some(old) = old.as_deref().filter(|_| has_lost_uid || is_finalized && self.key != Key::Primary)
        {
            self.note_suspects(old, open);
        }
        // An owner must hear of a child that it has lost.
        let lost = old.filter(|_| self.key != Key::Primary && has_lost_uid);
        for object in [lost, new].into_iter().flatten() {
            if self.key.is_in(open, &*object) {
                // The program may have dropped the triggers.
                let _ = self.triggers.send(Trigger { object, is_woken: false }).await;
            }
        }
    }

    /// Notes the name of a deleted primary object, or the names of a child's owners. A slot that is not open is left to
    /// the wake that follows its opening.
    fn note_suspects(&self, object: &K, open: Slots) {
        let metadata = object.meta();
        let note = |api_version: &str, kind: &str, name: &str| {
            for suspects in self.ownership.suspects(api_version, kind) {
                let name = Name { namespace: metadata.namespace.clone(), name: name.to_owned() };
                suspects.add(name);
            }
        };
        if self.key != Key::Primary {
            for owner in
                metadata.owner_references.iter().flatten().filter(|owner| open.has(slot_of(&owner.uid)))
            {
                note(&owner.api_version, &owner.kind, &owner.name);
            }
        } else if self.key.is_in(open, object) {
            note(&K::api_version(&()), &K::kind(&()), metadata.name.as_deref().unwrap_or_default());
        }
    }

    async fn enqueue(&self, opened: Slots, woken: Wake) {
        if self.key != Key::Primary || opened.is_empty() && woken.is_empty() {
            return;
        }
        for object in self.store.state() {
            if self.key.is_in(opened, &*object) {
                self.trigger(None, Some(object), opened).await;
            } else if woken.has(object.meta()) {
                let _ = self.triggers.send(Trigger { object, is_woken: true }).await;
            }
        }
    }
}
