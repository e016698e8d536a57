//! One mirror attached to one session. Dropping it removes the session's registrations from the shard, however
//! the session ended.

use std::sync::Arc;

use tokio::sync::watch;
use tonic::Status;
use weir_core::message::{FromNode, NamesEdit, OpenId, ToNode};
use weir_core::mirror::MirrorFacts;
use weir_core::{MirrorId, ResourceVersion};
use weir_proto::ProtocolError;
use weir_proto::session::{Attached, FlushEntry, MirrorNumber, Names, Open};

use crate::host::HostedMirror;
use crate::shard::SessionId;
use crate::shard::cell::{Outbox, OutboxNotify};

/// The most registrations plus names for one session on one mirror. An event that matches all of them takes
/// about 9 bytes per registration: 1.2 MB, which with two objects of 3 MiB is within the message size limit.
/// A name takes about 200 bytes of memory: 26 MB.
const MAX_REGISTRATIONS: usize = 131_072;

/// A mirror that is attached to a session.
#[derive(Debug)]
pub(super) struct AttachedMirror {
    hosted: Arc<HostedMirror>,
    session: SessionId,
    outbox: Arc<Outbox>,
    facts: watch::Receiver<Option<Arc<MirrorFacts>>>,
    /// The floor last sent; `None` if the peer knows none.
    floor: Option<ResourceVersion>,
}

/// An invalid registration or edit, which ends the session.
#[derive(Debug, thiserror::Error)]
pub(super) enum OpenError {
    /// The interest is malformed.
    #[error("invalid interest")]
    Interest(#[from] ProtocolError),
    /// The id is already registered.
    #[error("open: id {} is in use", .0.0)]
    InUse(OpenId),
    /// The session has too many registrations and names.
    #[error("more than {MAX_REGISTRATIONS} registrations and names of one mirror")]
    TooMany,
    /// An edit refers to a registration that is not a name set.
    #[error("names: id {} is not a name set", .0.0)]
    NotNames(OpenId),
    /// An edit was skipped or repeated.
    #[error("names: got edit {} for id {}, expected edit {}", .edit.get(), .id.0, .next.get())]
    Edit {
        /// The registration.
        id: OpenId,
        /// The edit's number.
        edit: NamesEdit,
        /// The expected number.
        next: NamesEdit,
    },
}

impl AttachedMirror {
    /// Attaches a session to a mirror. Also returns the first message for the peer.
    pub(super) fn new(
        hosted: Arc<HostedMirror>,
        session: SessionId,
        notify: &OutboxNotify,
    ) -> (Self, Attached) {
        let mut facts = hosted.facts.clone();
        let attached = Attached {
            mirror: hosted.number,
            spec: (*hosted.spec).clone(),
            facts: facts.borrow_and_update().as_deref().cloned(),
            history: hosted.cell.history(),
        };
        let outbox = hosted.cell.attach(session, notify.clone());
        (Self { hosted, session, outbox, facts, floor: None }, attached)
    }

    pub(super) fn number(&self) -> MirrorNumber {
        self.hosted.number
    }

    pub(super) fn id(&self) -> &MirrorId {
        self.hosted.id()
    }

    pub(super) fn forward(&self, message: ToNode) {
        self.hosted.cell.on_session(self.session, message);
    }

    /// Requests an immediate flush once the frontier reaches `at`.
    pub(super) fn flush_at(&self, at: ResourceVersion) {
        self.outbox.flush_at(at);
    }

    pub(super) fn open(&self, open: Open) -> Result<(), OpenError> {
        let id = open.registration.id;
        let registered = self.hosted.cell.registered(self.session, id);
        if registered.has_id {
            return Err(OpenError::InUse(id));
        }
        if registered.count + open.names() >= MAX_REGISTRATIONS {
            return Err(OpenError::TooMany);
        }
        self.forward(open.resolve(self.hosted.spec.schema.table())?);
        Ok(())
    }

    /// Edits a name set. An edit of an unknown id raced with the end of the registration and is ignored.
    pub(super) fn edit_names(&self, names: Names) -> Result<(), OpenError> {
        let id = names.registration.id;
        let edit = names.edit;
        let registered = self.hosted.cell.registered(self.session, id);
        if !registered.has_id {
            return Ok(());
        }
        let next = registered.next_edit.ok_or(OpenError::NotNames(id))?;
        if edit != next {
            return Err(OpenError::Edit { id, edit, next });
        }
        if registered.count + names.added.len() > MAX_REGISTRATIONS {
            return Err(OpenError::TooMany);
        }
        self.forward(ToNode::Names(names.resolve()));
        Ok(())
    }

    /// The mirror's facts, if they have changed since the last call.
    pub(super) fn changed_facts(&mut self) -> Option<MirrorFacts> {
        // A dropped sender has no more updates.
        if !self.facts.has_changed().unwrap_or(false) {
            return None;
        }
        self.facts.borrow_and_update().as_deref().cloned()
    }

    /// Takes the queued messages. Appends a changed floor if the peer knows none or `check_floor` is set.
    pub(super) fn take_messages(&mut self, check_floor: bool) -> Vec<FlushEntry> {
        let mut parts = Vec::new();
        for message in self.outbox.take() {
            if let FromNode::Restored { .. } | FromNode::History(_) = message {
                self.floor = None;
            }
            parts.push(FlushEntry::Node(message));
        }
        if check_floor || self.floor.is_none() {
            let floor = self.hosted.cell.window().map(|window| window.floor);
            if let Some(floor) = floor.filter(|floor| self.floor != Some(*floor)) {
                self.floor = Some(floor);
                parts.push(FlushEntry::Floor(floor));
            }
        }
        parts
    }
}

impl Drop for AttachedMirror {
    fn drop(&mut self) {
        self.hosted.cell.detach(self.session);
    }
}

impl From<OpenError> for Status {
    fn from(error: OpenError) -> Self {
        let message = error.to_string();
        match error {
            OpenError::Interest(error) => error.into(),
            OpenError::InUse(_) | OpenError::NotNames(_) | OpenError::Edit { .. } => {
                Self::invalid_argument(message)
            }
            OpenError::TooMany => Self::resource_exhausted(message),
        }
    }
}
