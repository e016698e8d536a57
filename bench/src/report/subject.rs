//! The server, the identity and the data of a run.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;

/// The facts about one endpoint. Those that the server does not tell are `None`.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Subject {
    pub(crate) name: String,
    pub(crate) server_version: Option<String>,
    pub(crate) through_weir: bool,
    pub(crate) user: Option<String>,
    pub(crate) groups: Vec<String>,
    /// The credentials of the reading clients, unless they are the user's.
    pub(crate) clients: Option<String>,
    /// The objects that the load reads, by resource.
    pub(crate) objects: BTreeMap<String, usize>,
    /// The name of the server that the expected state has come from. A load profile has no expected state.
    pub(crate) reference: Option<String>,
    pub(crate) notes: BTreeSet<String>,
}

impl Subject {
    /// The facts for a report on the endpoint `name`.
    pub(crate) fn reported_as(&self, name: &str) -> Self {
        let mut subject = Self { name: name.to_owned(), ..self.clone() };
        if self.clients.is_none() && self.groups.iter().any(|group| group == "system:masters") {
            let note = "the user is in system:masters, which is exempt from flow control; other users may be queued or rejected";
            subject.notes.insert(note.to_owned());
        }
        subject
    }
}
