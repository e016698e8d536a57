//! The objects that weir watches for authorization, and how current they are. The caller supplies the time.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;
use weir_core::ObjectKey;

use super::freshness::Freshness;
use crate::auth::identity::bound_token::BoundToken;
use crate::auth::local::rbac::{RbacIndex, RbacKind};

/// 200,000 × ~150 bytes = 30 MB. Beyond it none is indexed, and pod-bound tokens count as other tokens.
const MAX_ACCOUNTS: usize = 200_000;
/// How long a resource still counts as watched while its watch is renewed.
const RENEWAL_TIME: Duration = Duration::from_secs(1);

/// A watched resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::auth) enum Input {
    Rbac(RbacKind),
    ServiceAccounts,
}

/// The state of an input's watch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::auth) enum InputState {
    /// Not listed yet, or the watch has broken.
    #[default]
    Loading,
    Watched,
    /// The watch ended normally at this time, and the next one is being opened.
    Renewing(Instant),
    /// weir may not read the resource, or it has too many objects.
    Unavailable,
}

/// The indexes of all inputs.
#[derive(Debug, Default)]
pub(in crate::auth) struct Inputs {
    pub(super) rbac: RbacIndex,
    /// The UID of each service account that is not terminating.
    accounts: HashMap<ObjectKey, Box<str>>,
    rbac_states: [InputState; 4],
    accounts_state: InputState,
    rbac_freshness: [Freshness; 4],
    accounts_freshness: Freshness,
    /// When weir last made a new connection to follow an apiserver, which may therefore have restarted.
    connected_at: Option<Instant>,
}

impl Input {
    /// The plural resource name.
    pub(in crate::auth) fn resource(self) -> &'static str {
        match self {
            Self::Rbac(kind) => kind.resource(),
            Self::ServiceAccounts => "serviceaccounts",
        }
    }

    pub(in crate::auth) fn is_namespaced(self) -> bool {
        !matches!(self, Self::Rbac(RbacKind::ClusterRole | RbacKind::ClusterRoleBinding))
    }
}

impl InputState {
    fn is_watched(self, now: Instant) -> bool {
        match self {
            Self::Watched => true,
            Self::Renewing(since) => now < since + RENEWAL_TIME,
            Self::Loading | Self::Unavailable => false,
        }
    }
}

impl Inputs {
    /// Adds or updates a service account. Returns the UID of another one that it replaces.
    pub(super) fn set_account(&mut self, key: ObjectKey, uid: &str) -> Option<Box<str>> {
        self.accounts.insert(key, uid.into()).filter(|previous| **previous != *uid)
    }

    /// Removes a service account and returns its UID.
    pub(super) fn delete_account(&mut self, key: &ObjectKey) -> Option<Box<str>> {
        self.accounts.remove(key)
    }

    /// The keys of an input's objects that are not in `listed`.
    pub(super) fn unlisted(&self, input: Input, listed: &HashSet<ObjectKey>) -> Vec<ObjectKey> {
        match input {
            Input::Rbac(kind) => self.rbac.keys(kind).filter(|key| !listed.contains(key)).collect(),
            Input::ServiceAccounts => {
                self.accounts.keys().filter(|key| !listed.contains(*key)).cloned().collect()
            }
        }
    }

    /// Whether the input's index exceeds its capacity.
    pub(in crate::auth) fn is_full(&self, input: Input) -> bool {
        match input {
            Input::Rbac(_) => self.rbac.is_full(),
            Input::ServiceAccounts => self.accounts.len() > MAX_ACCOUNTS,
        }
    }

    pub(in crate::auth) fn set_state(&mut self, input: Input, state: InputState) {
        match input {
            Input::Rbac(kind) => self.rbac_states[kind as usize] = state,
            Input::ServiceAccounts => self.accounts_state = state,
        }
    }

    /// Whether all RBAC resources are listed and watched.
    pub(super) fn is_rbac_watched(&self, now: Instant) -> bool {
        self.rbac_states.iter().all(|state| state.is_watched(now))
    }

    /// The state of the RBAC resources together. It is never `Renewing`.
    pub(super) fn rbac_state(&self, now: Instant) -> InputState {
        if self.rbac_states.contains(&InputState::Unavailable) {
            return InputState::Unavailable;
        }
        if self.is_rbac_watched(now) { InputState::Watched } else { InputState::Loading }
    }

    /// Whether service accounts are watched, or known to be unavailable.
    pub(super) fn are_accounts_settled(&self) -> bool {
        self.accounts_state != InputState::Loading
    }

    /// The inputs that are listed and watched.
    pub(in crate::auth) fn watched(&self, now: Instant) -> Vec<Input> {
        let rbac = RbacKind::ALL.into_iter().filter(|kind| self.rbac_states[*kind as usize].is_watched(now));
        let accounts = self.accounts_state.is_watched(now).then_some(Input::ServiceAccounts);
        rbac.map(Input::Rbac).chain(accounts).collect()
    }

    pub(in crate::auth) fn freshness(&self, input: Input) -> &Freshness {
        match input {
            Input::Rbac(kind) => &self.rbac_freshness[kind as usize],
            Input::ServiceAccounts => &self.accounts_freshness,
        }
    }

    pub(in crate::auth) fn freshness_mut(&mut self, input: Input) -> &mut Freshness {
        match input {
            Input::Rbac(kind) => &mut self.rbac_freshness[kind as usize],
            Input::ServiceAccounts => &mut self.accounts_freshness,
        }
    }

    /// The age of the oldest RBAC resource.
    pub(super) fn rbac_age(&self, now: Instant) -> Duration {
        self.rbac_freshness.iter().map(|freshness| freshness.age(now)).max().unwrap_or(Duration::MAX)
    }

    /// The age of the service accounts, if they are watched.
    pub(super) fn accounts_age(&self, now: Instant) -> Option<Duration> {
        self.accounts_state.is_watched(now).then(|| self.accounts_freshness.age(now))
    }

    /// Records that a connection, which was made at this time, has reached an apiserver.
    pub(in crate::auth) fn record_connection(&mut self, connected_at: Instant) {
        self.connected_at = self.connected_at.max(Some(connected_at));
    }

    /// Whether these inputs know no reason why upstream would reject a token that it accepted at `authenticated_at`: its
    /// service account exists and is not terminating, and no apiserver can have restarted with other keys.
    pub(super) fn upholds(&self, token: &BoundToken, authenticated_at: Instant) -> bool {
        Some(authenticated_at) >= self.connected_at
            && self.accounts.get(&token.account).is_some_and(|uid| **uid == *token.account_uid)
    }
}
