//! Per-session state of one mirror: the last position sent, and each registration's credit.
//!
//! An event is sent only if the registration has credit. Otherwise the registration ends at that point in the
//! stream, so the store never waits for a session. A registration cannot end within a revision, so it gets the rest of
//! one on debt.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use weir_core::message::{Change, Credit, Delivery, EventKind, FromNode, Open, OpenId};
use weir_core::statement::{Event, SourceId, Statement};
use weir_core::{History, Object, ResourceVersion};

use super::{InterestMatch, Outgoing, RegistrationSummary, SessionId};

/// The state of one session.
#[derive(Debug)]
struct SessionState {
    /// The end of the last statement sent.
    position: ResourceVersion,
    registrations: HashMap<OpenId, RegistrationCredit>,
    /// The number of registrations plus the number of names in them.
    count: usize,
}

/// The remaining credit of a registration, and its number of names.
#[derive(Debug)]
struct RegistrationCredit {
    /// Negative while it is in debt.
    credit: i64,
    /// The revision of its last event.
    delivered: ResourceVersion,
    names: usize,
}

/// All sessions of one mirror on this node.
#[derive(Debug, Default)]
pub(super) struct Sessions(BTreeMap<SessionId, SessionState>);

/// The events of one statement from the feed, by session.
#[derive(Debug)]
pub(super) struct DeliveryBatch {
    source: SourceId,
    to: ResourceVersion,
    deliveries: BTreeMap<SessionId, Vec<Delivery>>,
    exhausted: Vec<Exhausted>,
}

/// A registration that ran out of credit.
#[derive(Debug)]
struct Exhausted {
    session: SessionId,
    id: OpenId,
    /// The revision up to which its events were delivered.
    at: ResourceVersion,
}

impl DeliveryBatch {
    pub(super) fn new(source: SourceId, to: ResourceVersion) -> Self {
        Self { source, to, deliveries: BTreeMap::new(), exhausted: Vec::new() }
    }
}

impl Sessions {
    pub(super) fn attach(&mut self, session: SessionId, at: ResourceVersion) {
        self.0.insert(session, SessionState { position: at, registrations: HashMap::new(), count: 0 });
    }

    pub(super) fn detach(&mut self, session: SessionId) {
        self.0.remove(&session);
    }

    pub(super) fn registered(&self, session: SessionId, id: OpenId) -> RegistrationSummary {
        let session = self.0.get(&session);
        RegistrationSummary {
            count: session.map_or(0, |session| session.count),
            has_id: session.is_some_and(|session| session.registrations.contains_key(&id)),
            next_edit: None,
        }
    }

    /// Adds a registration. Returns false if the session is unknown or the id is in use.
    pub(super) fn open(&mut self, session: SessionId, open: &Open) -> bool {
        let Some(session) = self.0.get_mut(&session) else { return false };
        if session.registrations.contains_key(&open.id) {
            return false;
        }
        let registration =
            RegistrationCredit { credit: open.credit.0.into(), delivered: ResourceVersion::ZERO, names: 0 };
        session.registrations.insert(open.id, registration);
        session.count += 1;
        true
    }

    /// Records the number of names in a registration.
    pub(super) fn set_name_count(&mut self, session: SessionId, id: OpenId, names: usize) {
        let Some(session) = self.0.get_mut(&session) else { return };
        if let Some(registration) = session.registrations.get_mut(&id) {
            session.count += names;
            session.count -= std::mem::replace(&mut registration.names, names);
        }
    }

    pub(super) fn close(&mut self, session: SessionId, id: OpenId) -> bool {
        self.0.get_mut(&session).is_some_and(|session| session.end(id))
    }

    pub(super) fn grant(&mut self, session: SessionId, id: OpenId, more: Credit) {
        if let Some(registration) =
            self.0.get_mut(&session).and_then(|session| session.registrations.get_mut(&id))
        {
            registration.credit = registration.credit.saturating_add(more.0.into());
        }
    }

    /// Adds an event to the batch. Returns true if the registration has ended instead, for lack of credit.
    pub(super) fn deliver(
        &mut self,
        matched: &InterestMatch,
        change: &Change,
        deleted: Option<Arc<Object>>,
        batch: &mut DeliveryBatch,
    ) -> bool {
        let Some(session) = self.0.get_mut(&matched.session) else { return true };
        let Some(RegistrationCredit { credit, delivered, .. }) = session.registrations.get_mut(&matched.id)
        else {
            return true;
        };
        if *credit <= 0 && *delivered < change.rv {
            session.end(matched.id);
            let earlier = batch.deliveries.get(&matched.session).into_iter().flatten().rev();
            let last =
                earlier.map(|delivery| delivery.rv).find(|rv| *rv < change.rv).unwrap_or(session.position);
            batch.exhausted.push(Exhausted { session: matched.session, id: matched.id, at: last });
            return true;
        }
        *credit -= 1;
        *delivered = change.rv;
        let deliveries = batch.deliveries.entry(matched.session).or_default();
        let is_of_change = |delivery: &Delivery| {
            delivery.rv == change.rv && delivery.deleted_key().is_none_or(|key| key == change.object.key())
        };
        if !deliveries.last().is_some_and(is_of_change) {
            deliveries.push(Delivery { rv: change.rv, present: None, gone: None, tags: Vec::new() });
        }
        if let Some(delivery) = deliveries.last_mut() {
            match matched.kind {
                EventKind::Deleted => delivery.gone = deleted,
                EventKind::Added | EventKind::Modified => delivery.present = Some(change.object.clone()),
            }
            delivery.tags.push((matched.id, matched.kind));
        }
        false
    }

    /// Turns the batch into messages for every session. A registration that ran out of credit gets `Left`
    /// before any frontier that no longer applies to it.
    pub(super) fn finish(&mut self, mut batch: DeliveryBatch) -> Vec<Outgoing> {
        let mut outgoing = Vec::with_capacity(self.0.len());
        for (id, session) in &mut self.0 {
            let mut deliveries = batch.deliveries.remove(id).unwrap_or_default();
            for Exhausted { id: open, at, .. } in
                batch.exhausted.iter().filter(|exhausted| exhausted.session == *id)
            {
                let rest = deliveries.partition_point(|delivery| delivery.rv <= *at);
                let later = deliveries.split_off(rest);
                let earlier = std::mem::replace(&mut deliveries, later);
                outgoing.extend(session.advance(batch.source, *at, earlier).map(|message| (*id, message)));
                outgoing.push((*id, FromNode::Left { id: *open, at: *at }));
            }
            outgoing
                .extend(session.advance(batch.source, batch.to, deliveries).map(|message| (*id, message)));
        }
        outgoing
    }

    /// Expires every registration and advances the frontier, after a list was installed at `at`.
    pub(super) fn end_all(&mut self, source: SourceId, at: ResourceVersion) -> Vec<Outgoing> {
        let mut outgoing = Vec::new();
        for (id, session) in &mut self.0 {
            let mut ended: Vec<_> = session.end_all().collect();
            ended.sort_unstable();
            outgoing.extend(ended.into_iter().map(|open| (*id, FromNode::TooOld(open))));
            outgoing.extend(session.advance(source, at, Vec::new()).map(|message| (*id, message)));
        }
        outgoing
    }

    /// Ends every registration and resets the frontier, after upstream's history was rolled back.
    pub(super) fn restored(&mut self, highest: ResourceVersion, history: History) -> Vec<Outgoing> {
        let restored = self.0.iter_mut().map(|(id, session)| {
            drop(session.end_all());
            session.position = ResourceVersion::ZERO;
            (*id, FromNode::Restored { highest, history })
        });
        restored.collect()
    }

    /// Broadcasts a message to every session.
    pub(super) fn broadcast(&self, message: impl Fn() -> FromNode) -> Vec<Outgoing> {
        self.0.keys().map(|id| (*id, message())).collect()
    }
}

impl SessionState {
    fn end(&mut self, id: OpenId) -> bool {
        let ended = self.registrations.remove(&id);
        self.count -= ended.as_ref().map_or(0, |registration| 1 + registration.names);
        ended.is_some()
    }

    fn end_all(&mut self) -> impl Iterator<Item = OpenId> + '_ {
        self.count = 0;
        self.registrations.drain().map(|(id, _)| id)
    }

    /// Builds the next statement, from the session's position to `to`. `None` if the position would not advance.
    fn advance(
        &mut self,
        source: SourceId,
        to: ResourceVersion,
        deliveries: Vec<Delivery>,
    ) -> Option<FromNode> {
        if to <= self.position {
            return None;
        }
        let after = std::mem::replace(&mut self.position, to);
        let statement = Statement::new(source, after, to, deliveries)
            .expect("a store applies changes in order of revision");
        Some(FromNode::Statement(statement))
    }
}
