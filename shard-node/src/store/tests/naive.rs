//! The naive model of a store: a list of all changes, replayed for every read.

use std::collections::BTreeMap;
use std::sync::Arc;

use weir_core::interest::Interest;
use weir_core::message::{Change, ChangeKind, EventKind};
use weir_core::statement::Statement;
use weir_core::{Object, ObjectKey, ResourceVersion, SourceId};

use crate::testing::{Pod, rv};

/// One step of a random history.
#[derive(Clone, Debug)]
pub(super) enum Step {
    Put {
        pod: usize,
        app: bool,
        padding: usize,
    },
    Delete {
        pod: usize,
    },
    /// A write to another resource.
    Skip,
    /// All pending changes reach the store as one statement, and time passes.
    Feed {
        seconds: u64,
    },
    /// The store is refilled from a list.
    List,
}

/// The model's state.
#[derive(Default)]
pub(super) struct NaiveStore {
    pub(super) changes: Vec<Change>,
    pub(super) revision: u64,
    pub(super) recreated: BTreeMap<usize, u64>,
}

impl NaiveStore {
    /// The pod of this number; it gets another uid, and so another slot, each time it is created.
    pub(super) fn pod(&self, number: usize) -> Pod {
        let generation = self.recreated.get(&number).copied().unwrap_or_default();
        Pod::new(["a", "b"][number % 2], &format!("pod{number}"), &format!("uid-{number}-{generation}"))
    }

    pub(super) fn objects_at(&self, at: ResourceVersion) -> BTreeMap<ObjectKey, Arc<Object>> {
        let mut present = BTreeMap::new();
        for change in self.changes.iter().filter(|change| change.rv <= at) {
            match change.kind {
                ChangeKind::Put => present.insert(change.object.key().clone(), change.object.clone()),
                ChangeKind::Delete => present.remove(change.object.key()),
            };
        }
        present
    }

    pub(super) fn write(&mut self, step: &Step) {
        self.revision += 1;
        match step {
            Step::Put { pod, app, padding } => {
                let app = if *app { "red".to_owned() } else { String::new() };
                let node = format!("node-{}", padding % 4);
                let pod = Pod { app, node, padding: *padding, ..self.pod(*pod) };
                self.changes.push(pod.put(self.revision));
            }
            Step::Delete { pod } => {
                let number = *pod;
                let pod = self.pod(number);
                let key = ObjectKey::new(&pod.namespace, &pod.name);
                if self.objects_at(ResourceVersion::MAX).contains_key(&key) {
                    self.changes.push(pod.delete(self.revision));
                    *self.recreated.entry(number).or_default() += 1;
                }
            }
            Step::Skip | Step::Feed { .. } | Step::List => {}
        }
    }

    pub(super) fn statement(&self, after: ResourceVersion) -> Statement<Change> {
        let changes = self.changes.iter().filter(|change| change.rv > after).cloned().collect();
        Statement::new(SourceId(1), after, rv(self.revision), changes).unwrap()
    }

    /// The events of an interest in (after, to], derived from the states before and after each change.
    pub(super) fn log(
        &self,
        interest: &Interest,
        after: ResourceVersion,
        to: ResourceVersion,
    ) -> Vec<(u64, EventKind, Vec<u8>)> {
        let mut events = Vec::new();
        for change in self.changes.iter().filter(|change| after < change.rv && change.rv <= to) {
            let before = self.objects_at(rv(change.rv.get() - 1)).remove(change.object.key());
            let matched_before = before.filter(|object| interest.matches(object));
            let matches_now = change.kind == ChangeKind::Put && interest.matches(&change.object);
            let (kind, object) = match (matched_before, matches_now, change.kind) {
                (None, true, _) => (EventKind::Added, change.object.clone()),
                (Some(_), true, _) => (EventKind::Modified, change.object.clone()),
                (Some(_), false, ChangeKind::Delete) => (EventKind::Deleted, change.object.clone()),
                (Some(matched_before), false, ChangeKind::Put) => {
                    (EventKind::Deleted, Arc::new(matched_before.with_rv(change.rv)))
                }
                (None, false, _) => continue,
            };
            events.push((change.rv.get(), kind, object.bytes().to_vec()));
        }
        events
    }
}
