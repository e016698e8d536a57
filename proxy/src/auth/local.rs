//! The local authorizer: evaluates RBAC and part of Node from watched objects, so that most reads need no
//! access review. It can only allow; any other read is reviewed.
//!
//! Decisions are synchronous and are given the time. [`reader`](super::reader) and
//! [`pod_reader`](super::pod_reader) keep the inputs current.

mod inputs;
mod metrics;
mod node;
#[cfg(test)]
mod tests;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, RwLock, RwLockWriteGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::info;
use weir_core::ObjectKey;

pub(super) use self::inputs::{Input, InputState, Inputs};
use self::metrics::LocalMetrics;
use self::node::NodeAccess;
use super::attributes::Attributes;
use super::chain::{Chain, Reason, UpstreamAuthorizers};
use super::grants::RbacChange;
use super::identity::{Authentication, Identity};
use super::pods::PodIndex;
use super::rbac::{RbacKey, RbacObject};

/// New requests are decided only this long after upstream was last seen in contact with etcd.
const REQUEST_CONTACT_LIMIT: Duration = Duration::from_secs(15);
/// The age of the last contact from which requests cause a probe, and the longest gap between two requests
/// for which a probe costs less than their reviews.
const REQUEST_PROBE_INTERVAL: Duration = Duration::from_secs(10);
/// How long a request waits for a probe, so that a burst after a quiet time is not reviewed.
const PROBE_WAIT: Duration = Duration::from_millis(200);
/// The limit and the interval for open watches.
const WATCH_CONTACT_LIMIT: Duration = Duration::from_secs(90);
const WATCH_PROBE_INTERVAL: Duration = Duration::from_secs(75);

/// The group that every kube-apiserver allows before it asks its chain.
const PRIVILEGED_GROUP: &str = "system:masters";

/// The local authorizer.
#[derive(Debug)]
pub(super) struct LocalAuthorizer {
    configured: UpstreamAuthorizers,
    chain: watch::Sender<Chain>,
    inputs: RwLock<Inputs>,
    pods: RwLock<Pods>,
    pods_wanted: Notify,
    pod_probe_wanted: Notify,
    are_pods_used: AtomicBool,
    /// Signals the reader, which sends no probe unasked.
    probe_wanted: watch::Sender<()>,
    probed: Notify,
    /// The last request that found a probe due.
    last_request_at: Mutex<Option<Instant>>,
    pub(super) metrics: LocalMetrics,
}

/// The pod index, and whether it has caught up with a live mirror.
#[derive(Debug, Default)]
pub(super) struct Pods {
    pub(super) index: PodIndex,
    pub(super) is_current: bool,
    /// When the mirror's apiserver was last seen in contact with etcd. `None` after a failed probe.
    pub(super) contact_at: Option<Instant>,
}

/// The ground of an allow. It stays equal while the objects behind it are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// A rule that is built into the apiserver.
    BuiltIn,
    /// A binding and its role, with the version of the later one.
    Rbac(u64),
    /// A node's pods, with the version since which they refer to the object.
    Pods(u64),
}

impl LocalAuthorizer {
    pub(super) fn new(configured: UpstreamAuthorizers) -> Self {
        Self {
            configured,
            chain: watch::Sender::new(Chain::configured(configured)),
            inputs: RwLock::default(),
            pods: RwLock::default(),
            pods_wanted: Notify::new(),
            pod_probe_wanted: Notify::new(),
            are_pods_used: AtomicBool::new(false),
            probe_wanted: watch::Sender::new(()),
            probed: Notify::new(),
            last_request_at: Mutex::default(),
            metrics: LocalMetrics::default(),
        }
    }

    pub(super) fn configured(&self) -> UpstreamAuthorizers {
        self.configured
    }

    /// The chain in force.
    pub(super) fn chain(&self) -> Chain {
        *self.chain.borrow()
    }

    /// Replaces the chain, unless a cross-check has turned the authorizer off.
    pub(super) fn set_chain(&self, chain: Chain) {
        let replace = |current: &mut Chain| {
            current.reason != Reason::CrossCheck && std::mem::replace(current, chain) != chain
        };
        if self.chain.send_if_modified(replace) && chain.reason != Reason::Unread {
            self.log_chain();
        }
    }

    pub(super) fn log_chain(&self) {
        let chain = self.chain();
        info!(authorizers = chain.label(), reason = chain.reason.label(), "local authorization");
    }

    /// Waits until the chain lets weir evaluate something.
    pub(super) async fn until_on(&self) {
        // The sender lives here, so the channel cannot close.
        let _ = self.chain.subscribe().wait_for(|chain| !chain.is_none()).await;
    }

    /// Evaluates a read, however long ago the last contact was. `None` if it needs a review.
    pub(super) fn evaluate(&self, user: &Identity, read: &Attributes, now: Instant) -> Option<Basis> {
        let chain = self.chain();
        let inputs = self.inputs.read();
        if chain.is_none() || !inputs.is_rbac_watched(now) || user.has_unknown_extra() {
            return None;
        }
        if user.groups.iter().any(|group| group == PRIVILEGED_GROUP) {
            return Some(Basis::BuiltIn);
        }
        let by_node = || match node::access(user, read) {
            NodeAccess::Allowed => Some(Basis::BuiltIn),
            NodeAccess::IfReferencedOn(node) => self
                .read_pods(|pods| pods.config_map_since(node, &read.namespace, &read.name))?
                .map(Basis::Pods),
            NodeAccess::NoOpinion => None,
        };
        let by_rbac = || inputs.rbac.allows(user, read).map(Basis::Rbac);
        chain.has_node.then(by_node).flatten().or_else(|| chain.has_rbac.then(by_rbac).flatten())
    }

    /// Decides a new request.
    pub(super) fn allows_request(&self, user: &Identity, read: &Attributes, now: Instant) -> Option<Basis> {
        let basis =
            self.evaluate(user, read, now).filter(|_| self.has_contact(REQUEST_CONTACT_LIMIT, now))?;
        (!matches!(basis, Basis::Pods(_)) || self.are_pods_current_for_request(now)).then_some(basis)
    }

    /// Whether a new request may rest on the pod index. Open watches rely on the mirror's own liveness rule.
    pub(super) fn are_pods_current_for_request(&self, now: Instant) -> bool {
        self.pods.read().contact_at.is_some_and(|at| now < at + REQUEST_CONTACT_LIMIT)
    }

    /// Decides an open watch, and asks for the probe that keeps it allowed.
    pub(super) fn allows_watch(&self, user: &Identity, read: &Attributes, now: Instant) -> bool {
        if self.evaluate(user, read, now).is_none() {
            return false;
        }
        if !self.has_contact(WATCH_PROBE_INTERVAL, now) {
            self.request_probe();
        }
        self.has_contact(WATCH_CONTACT_LIMIT, now)
    }

    /// Whether a token is pod-bound, and weir sees that all it depends on is unchanged.
    pub(super) fn is_still_bound(&self, authentication: &Authentication, now: Instant) -> bool {
        let Some(token) = authentication.bound.as_ref().filter(|token| now < token.expires_at) else {
            return false;
        };
        let has_account = !self.chain().is_none() && {
            let inputs = self.inputs.read();
            inputs.has_contact(WATCH_CONTACT_LIMIT, now)
                && inputs.has_account(&token.account, &token.account_uid, now)
        };
        has_account && self.read_pods(|pods| pods.has(&token.pod, &token.pod_uid)) == Some(true)
    }

    /// The state of the four RBAC resources together.
    pub(super) fn rbac_state(&self, now: Instant) -> InputState {
        self.inputs.read().rbac_state(now)
    }

    /// Whether the authorizer is on and has loaded its inputs.
    fn is_ready(&self, now: Instant) -> bool {
        let is_on = !self.chain().is_none();
        let inputs = self.inputs.read();
        is_on && inputs.is_rbac_watched(now) && inputs.are_accounts_settled()
    }

    /// Whether the inputs are current enough for a new request. Asks for the probes that are due if requests
    /// are frequent, and waits briefly for them.
    pub(super) async fn is_current_for_request(&self) -> bool {
        let now = Instant::now();
        if !self.inputs.read().is_rbac_watched(now) {
            return false;
        }
        let is_due = !self.has_contact(REQUEST_PROBE_INTERVAL, now);
        let are_pods_due = {
            let pods = self.pods.read();
            pods.is_current && pods.contact_at.is_none_or(|at| now >= at + REQUEST_PROBE_INTERVAL)
        };
        let is_frequent =
            || self.last_request_at.lock().replace(now).is_some_and(|at| now < at + REQUEST_PROBE_INTERVAL);
        if (is_due || are_pods_due) && is_frequent() {
            if is_due {
                self.request_probe();
            }
            if are_pods_due {
                self.pod_probe_wanted.notify_waiters();
            }
            let _ = tokio::time::timeout(PROBE_WAIT, self.until_probed(now)).await;
        }
        self.has_contact(REQUEST_CONTACT_LIMIT, Instant::now())
    }

    /// Waits until each contact that had lapsed at `now` is renewed, or its probe has failed.
    async fn until_probed(&self, now: Instant) {
        loop {
            let probed = self.probed.notified();
            let pods_contact_at = self.pods.read().contact_at;
            if [self.contact_at(), pods_contact_at]
                .into_iter()
                .flatten()
                .all(|at| now < at + REQUEST_CONTACT_LIMIT)
            {
                return;
            }
            probed.await;
        }
    }

    fn has_contact(&self, limit: Duration, now: Instant) -> bool {
        self.inputs.read().has_contact(limit, now)
    }

    /// When upstream was last seen in contact with etcd.
    pub(super) fn contact_at(&self) -> Option<Instant> {
        self.inputs.read().contact_at
    }

    /// Asks the reader to prove that upstream is in contact with etcd.
    pub(super) fn request_probe(&self) {
        self.probe_wanted.send_replace(());
    }

    /// Subscribes to requests for a probe.
    pub(super) fn probe_requests(&self) -> watch::Receiver<()> {
        self.probe_wanted.subscribe()
    }

    /// Records when a successful consistent list was sent, or `None` for a failure.
    pub(super) fn record_contact(&self, sent_at: Option<Instant>) {
        self.inputs.write().contact_at = sent_at;
        self.probed.notify_waiters();
    }

    /// Waits until a request asks for a probe of the pod mirror's apiserver.
    pub(super) async fn pod_probe_wanted(&self) {
        self.pod_probe_wanted.notified().await;
    }

    /// Like [`Self::record_contact`], for the pod mirror's apiserver.
    pub(super) fn record_pod_contact(&self, at: Option<Instant>) {
        self.pods.write().contact_at = at;
        self.probed.notify_waiters();
    }

    /// Adds or updates an object. Returns the subjects that may have lost permissions.
    pub(super) fn set(&self, input: Input, object: RbacObject<'_>) -> Option<RbacChange> {
        match input {
            Input::Rbac(kind) => {
                let entry = object.into_entry(kind);
                self.inputs.write().rbac.set(entry)
            }
            Input::ServiceAccounts if object.metadata.deletion_timestamp.is_some() => {
                self.delete(input, &object.metadata.key())
            }
            Input::ServiceAccounts => {
                self.inputs.write().set_account(object.metadata.key(), object.metadata.uid);
                None
            }
        }
    }

    /// Removes an object. Returns the subjects that may have lost permissions.
    pub(super) fn delete(&self, input: Input, key: &ObjectKey) -> Option<RbacChange> {
        let Input::Rbac(kind) = input else {
            self.inputs.write().delete_account(key);
            return None;
        };
        self.inputs.write().rbac.delete(&RbacKey::new(kind, key))
    }

    /// The keys of an input's objects that are not in `listed`. Only the caller's task writes the inputs, so no
    /// decision waits behind this read.
    pub(super) fn unlisted(&self, input: Input, listed: &HashSet<ObjectKey>) -> Vec<ObjectKey> {
        self.inputs.read().unlisted(input, listed)
    }

    pub(super) fn inputs_mut(&self) -> RwLockWriteGuard<'_, Inputs> {
        self.inputs.write()
    }

    pub(super) fn pods_mut(&self) -> RwLockWriteGuard<'_, Pods> {
        self.pods.write()
    }

    /// Waits until a decision has lacked the pod index.
    pub(super) async fn pods_wanted(&self) {
        self.pods_wanted.notified().await;
    }

    /// Whether a decision has asked for pods since the last call.
    pub(super) fn take_pods_used(&self) -> bool {
        self.are_pods_used.swap(false, Ordering::Relaxed)
    }

    /// Reads the pod index. Asks for one and returns `None` if it is not current.
    fn read_pods<T>(&self, read: impl FnOnce(&PodIndex) -> T) -> Option<T> {
        self.are_pods_used.store(true, Ordering::Relaxed);
        let pods = self.pods.read();
        if !pods.is_current {
            self.pods_wanted.notify_one();
        }
        pods.is_current.then(|| read(&pods.index))
    }
}
