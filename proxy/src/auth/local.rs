//! The local authorizer: evaluates RBAC and part of Node from watched objects, so that most reads need no
//! access review. It can only allow; any other read is reviewed.
//!
//! Decisions are synchronous and are given the time. [`reader`](super::reader) and
//! [`pod_reader`](super::pod_reader) keep the inputs current.
//!
//! The cache of decisions is not enough. An informer renews its watch every 5 to 10 minutes, long after its
//! cached decision has expired, and a review costs the apiserver about as much as the small read that it
//! guards. The local authorizer never denies, since another authorizer of the apiserver may allow the read.
//! For the same reason, only a review ends an open watch whose caller has lost a binding. Bindings are
//! watched as whole objects, because their metadata lacks the subjects that a change affects.
//!
//! Three shortcuts would avoid the evaluation of rules or the authentication of callers, but are unsound:
//!
//! * One review of a broader request, such as a list of all Secrets, cannot stand for narrower reads. The
//!   Node authorizer refuses a kubelet the broader request. Nor does a broader allow imply a narrower allow:
//!   a rule with `resourceNames: [""]` allows a list, but no get of a named object.
//! * The result of a `SelfSubjectRulesReview` is incomplete for kubelets, and in any cluster with an
//!   authorization webhook.
//! * weir cannot verify the signatures of tokens, since the apiserver may have other authenticators and keys.
//!
//! If a user's identity has an `extra` attribute that weir does not know, all reads of that user get an
//! access review.
//!
//! | Credential | Authenticated by | Valid for |
//! |---|---|---|
//! | client certificate | weir | until a certificate of its chain expires or its CA is removed |
//! | pod-bound token | a `SelfSubjectReview` | 10 minutes, until it expires, or until weir makes a new connection, while fresh copies of the pods and service accounts show its pod and service account unchanged and not terminating; otherwise like any other token |
//! | any other token | a `SelfSubjectReview` | 5 s for a new request, and `--recheck-interval` for an open watch |
//!
//! An apiserver that restarts may have lost a signing key. Behind one address weir cannot see a restart, so a new connection
//! stands in for it: that of the RBAC reader once it has listed, or that to an instance which is ready again. Any other list
//! of the reader counts too, since a gateway keeps the connection. Until then nothing changes, so the grace of an outage holds.
//! Afterwards a token is authenticated at its next request, which would have cost the apiserver as much without weir.
//!
//! If any review of a token gets 401, weir forgets that the token was authenticated.

mod freshness;
mod inputs;
mod last_allow;
mod metrics;
mod node;
pub(super) mod pods;
pub(super) mod rbac;
mod reloads;
mod revocations;
#[cfg(test)]
mod tests;
pub(super) mod verdict;
mod version;

use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::{info, warn};
use weir_core::{GroupVersionResource, ObjectKey};

use self::freshness::ProbeSchedule;
pub(super) use self::freshness::{Freshness, Probe, REQUEST_LIMIT, WATCH_LIMIT};
pub(super) use self::inputs::{Input, InputState, Inputs};
use self::metrics::LocalMetrics;
use self::node::NodeAccess;
use self::pods::{Pod, PodIndex};
use self::rbac::{RbacKey, RbacObject};
use self::reloads::Announcements;
pub(super) use self::reloads::Reload;
use self::revocations::Revocations;
pub(super) use self::revocations::Revoked;
use super::chain::{Chain, Reason, UpstreamAuthorizers};
use super::grants::RbacChange;
use super::identity::{Authentication, Identity};
use super::review::attributes::Attributes;

/// The group that every kube-apiserver allows before it asks its chain.
const PRIVILEGED_GROUP: &str = "system:masters";
/// How long upstream accepts the token of a service account that a finalizer holds.
const TERMINATION_LEEWAY: Duration = Duration::from_secs(60);
/// The reads that are evaluated under one lock of the inputs. An update waits for it, and new requests wait behind that.
const READS_PER_LOCK: usize = 16;

/// The local authorizer.
#[derive(Debug)]
pub(super) struct LocalAuthorizer {
    configured: UpstreamAuthorizers,
    chain: watch::Sender<Chain>,
    /// The last chain that weir could read. An outage leaves the chain itself unread.
    last_chain: Mutex<Chain>,
    has_pod_certificates: AtomicBool,
    inputs: RwLock<Inputs>,
    pods: RwLock<Pods>,
    pods_wanted: Notify,
    are_pods_used: AtomicBool,
    has_lost_pods: AtomicBool,
    /// Signals the readers, which send no probe unasked.
    probe_wanted: watch::Sender<Probe>,
    schedule: Mutex<ProbeSchedule>,
    revocations: Mutex<Revocations>,
    announcements: Mutex<Announcements>,
    pub(super) metrics: LocalMetrics,
}

/// The pod index, and whether it has caught up with a live mirror.
#[derive(Debug, Default)]
pub(super) struct Pods {
    pub(super) index: PodIndex,
    pub(super) is_current: bool,
    pub(super) freshness: Freshness,
    /// When the previous index was last current.
    pub(super) was_current_at: Option<Instant>,
}

/// Whether the RBAC objects are current enough for a new request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Readiness {
    Current,
    /// Not yet, but requests are frequent enough to cause catch-ups.
    CatchingUp,
    Outdated,
}

/// The ground of an allow. It stays equal while the objects behind it are unchanged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Basis {
    /// A rule that is built into the apiserver.
    BuiltIn,
    /// A binding and its role, with the version of the later one.
    Rbac(u64),
    /// A node's pods, with the number of their relation to the object.
    Pods(u64),
}

impl LocalAuthorizer {
    pub(super) fn new(configured: UpstreamAuthorizers) -> Self {
        Self {
            configured,
            chain: watch::Sender::new(Chain::configured(configured)),
            last_chain: Mutex::new(Chain::configured(configured)),
            has_pod_certificates: AtomicBool::new(false),
            inputs: RwLock::default(),
            pods: RwLock::default(),
            pods_wanted: Notify::new(),
            are_pods_used: AtomicBool::new(false),
            has_lost_pods: AtomicBool::new(false),
            probe_wanted: watch::Sender::new(Probe::Plain),
            schedule: Mutex::default(),
            revocations: Mutex::default(),
            announcements: Mutex::default(),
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
        if !self.chain.send_if_modified(replace) {
            return;
        }
        // The apiserver may have restarted with other feature gates.
        self.has_pod_certificates.store(false, Ordering::Relaxed);
        if chain.reason != Reason::Unread {
            *self.last_chain.lock() = chain;
            self.log_chain();
        }
    }

    pub(super) fn log_chain(&self) {
        let chain = self.chain();
        info!(authorizers = chain.label(), reason = chain.reason.label(), "local authorization");
        if chain.reason == Reason::Contradicted {
            warn!(
                "/flagz contradicts --upstream-authorizers; evaluating only the authorizers that both begin with"
            );
        } else if chain.reason == Reason::UntrustedConfig {
            warn!(
                "the apiserver has --authorization-config; local authorization is off without --trust-authorization-config"
            );
        }
    }

    /// Waits until the chain lets weir evaluate something.
    pub(super) async fn until_on(&self) {
        // The sender lives here, so the channel cannot close.
        let _ = self.chain.subscribe().wait_for(|chain| !chain.is_none()).await;
    }

    /// Evaluates a read, however old the inputs are. `None` if it needs a review.
    pub(super) fn evaluate(&self, user: &Identity, read: &Attributes, now: Instant) -> Option<Basis> {
        self.evaluator(user, now)(read)
    }

    /// Like [`Self::evaluate`], for several of a user's reads. The function holds the lock of the inputs.
    /// [`Self::version_for`] must cover every input that it reads.
    fn evaluator(&self, user: &Identity, now: Instant) -> impl Fn(&Attributes) -> Option<Basis> {
        let chain = self.chain();
        let inputs = self.inputs.read();
        let needs_review = chain.is_none() || !inputs.is_rbac_watched(now) || user.has_unknown_extra();
        let privilege = is_privileged(user).then_some(Basis::BuiltIn);
        let node = node::name(user).filter(|_| chain.has_node);
        move |read| {
            if needs_review {
                return None;
            }
            let by_rbac = || inputs.rbac.allows(user, read).map(Basis::Rbac);
            privilege.or_else(|| self.by_node(node?, read)).or_else(|| chain.has_rbac.then(by_rbac)?)
        }
    }

    fn by_node(&self, node: &str, read: &Attributes) -> Option<Basis> {
        match node::access(node, read) {
            NodeAccess::Allowed => Some(Basis::BuiltIn),
            NodeAccess::IfPodCertificates => {
                self.has_pod_certificates.load(Ordering::Relaxed).then_some(Basis::BuiltIn)
            }
            NodeAccess::IfRelated(kind) => self
                .read_pods(|pods| pods.relation(node, kind, read.namespace(), read.name()))?
                .map(Basis::Pods),
            NodeAccess::NoOpinion => None,
        }
    }

    /// Records that a mirror of this resource is running, so upstream serves it.
    pub(super) fn record_served(&self, resource: &GroupVersionResource) {
        if &*resource.resource == "podcertificaterequests" && &*resource.group == "certificates.k8s.io" {
            self.has_pod_certificates.store(true, Ordering::Relaxed);
        }
    }

    /// Evaluates a read by inputs that are younger than `limit`.
    pub(super) fn allows_within(
        &self,
        user: &Identity,
        read: &Attributes,
        limit: Duration,
        now: Instant,
    ) -> Option<Basis> {
        let is_young = self.age_check(limit, now);
        self.evaluate(user, read, now).filter(is_young)
    }

    /// Tells whether the inputs of a basis are younger than `limit`. Call it before evaluating: an index that is
    /// updated in between only becomes younger.
    fn age_check(&self, limit: Duration, now: Instant) -> impl Fn(&Basis) -> bool {
        let rbac_age = self.inputs.read().rbac_age(now);
        let pods_age = self.pods.read().freshness.age(now);
        move |basis| rbac_age < limit && (!matches!(basis, Basis::Pods(_)) || pods_age < limit)
    }

    /// Decides a new request.
    pub(super) fn allows_request(&self, user: &Identity, read: &Attributes, now: Instant) -> Option<Basis> {
        self.allows_within(user, read, REQUEST_LIMIT, now)
    }

    /// Decides each of a user's open watches, and asks for the probes that keep them allowed.
    pub(super) fn allows_watches(&self, user: &Identity, reads: &[&Attributes], now: Instant) -> Vec<bool> {
        let is_young = self.age_check(WATCH_LIMIT, now);
        let mut bases = Vec::with_capacity(reads.len());
        for reads in reads.chunks(READS_PER_LOCK) {
            bases.extend(reads.iter().copied().map(self.evaluator(user, now)));
        }
        if bases.iter().any(Option::is_some) {
            self.probe_for_watches(now);
        }
        bases.iter().map(|basis| basis.as_ref().is_some_and(&is_young)).collect()
    }

    /// Asks for a probe if the inputs would otherwise become too old for open watches.
    pub(super) fn probe_for_watches(&self, now: Instant) {
        let oldest = self.oldest_age(now);
        if let Some(probe) = self.schedule.lock().for_watches(oldest, now) {
            self.request_probe(probe);
        }
    }

    /// Whether a token is pod-bound, and inputs younger than `limit` show that all it depends on is unchanged.
    pub(super) fn is_still_bound(
        &self,
        authentication: &Authentication,
        limit: Duration,
        now: Instant,
    ) -> bool {
        let token = authentication.bound.as_ref().filter(|token| now < token.expires_at);
        let Some(token) = token.filter(|_| !self.chain().is_none()) else { return false };
        let (accounts_age, is_upheld) = {
            let inputs = self.inputs.read();
            (inputs.accounts_age(now), inputs.upholds(token, authentication.sent_at))
        };
        let Some(accounts_age) = accounts_age else { return false };
        let pods_age = self.pods.read().freshness.age(now);
        let has_pod = self.read_pods(|pods| pods.has(&token.pod, &token.pod_uid)) == Some(true);
        is_upheld && has_pod && accounts_age.max(pods_age) < limit
    }

    /// The state of the four RBAC resources together.
    pub(super) fn rbac_state(&self, now: Instant) -> InputState {
        self.inputs.read().rbac_state(now)
    }

    /// Whether a revocation that weir is meant to see could go unseen, because an input is missing or lags. Call
    /// [`Self::probe_for_watches`] too, without which an input's age says nothing about its watch.
    pub(super) fn may_miss_revocations(&self, now: Instant) -> bool {
        let is_on = !self.chain().is_none();
        let lacks_input = {
            let inputs = self.inputs.read();
            !inputs.is_rbac_watched(now) || (is_on && inputs.accounts_age(now).is_none())
        };
        let lacks_pods = is_on && self.has_lost_pods.load(Ordering::Relaxed);
        lacks_input || lacks_pods || self.oldest_age(now) >= WATCH_LIMIT
    }

    /// Records whether there is a mirror of pods that has failed, as opposed to none or one that is about to recover.
    pub(super) fn set_pods_lost(&self, has_lost_pods: bool) {
        self.has_lost_pods.store(has_lost_pods, Ordering::Relaxed);
    }

    /// Whether the authorizer is on and has loaded its inputs.
    fn is_ready(&self, now: Instant) -> bool {
        let is_on = !self.chain().is_none();
        let inputs = self.inputs.read();
        is_on && inputs.is_rbac_watched(now) && inputs.are_accounts_settled()
    }

    /// Counts a new request, and asks for the catch-ups that are due if requests are frequent.
    pub(super) fn on_request(&self, now: Instant) -> Readiness {
        if !self.inputs.read().is_rbac_watched(now) {
            return Readiness::Outdated;
        }
        let oldest = self.oldest_age(now);
        let mut schedule = self.schedule.lock();
        let is_frequent = schedule.count_request(now);
        if is_frequent && let Some(probe) = schedule.for_requests(oldest, now) {
            self.request_probe(probe);
        }
        drop(schedule);
        match self.inputs.read().rbac_age(now) < REQUEST_LIMIT {
            true => Readiness::Current,
            false if is_frequent => Readiness::CatchingUp,
            false => Readiness::Outdated,
        }
    }

    /// The age of the oldest input that a probe can renew.
    fn oldest_age(&self, now: Instant) -> Duration {
        let pods_age = {
            let pods = self.pods.read();
            pods.is_current.then(|| pods.freshness.age(now))
        };
        let inputs = self.inputs.read();
        inputs.rbac_age(now).max(inputs.accounts_age(now).max(pods_age).unwrap_or_default())
    }

    /// Asks the readers to probe all inputs.
    pub(super) fn request_probe(&self, probe: Probe) {
        self.probe_wanted.send_replace(probe);
    }

    /// Subscribes to requests for a probe.
    pub(super) fn probe_requests(&self) -> watch::Receiver<Probe> {
        self.probe_wanted.subscribe()
    }

    /// Adds or updates an object. Returns the subjects that may have lost permissions.
    pub(super) fn set(&self, input: Input, object: RbacObject<'_>, now: Instant) -> Option<RbacChange> {
        match input {
            Input::Rbac(kind) => {
                let entry = object.into_entry(kind);
                let change = self.inputs.write().rbac.set(entry);
                change.inspect(|change| self.revocations().record_change(change, now))
            }
            Input::ServiceAccounts if object.metadata.deletion_timestamp.is_some() => {
                self.inputs.write().delete_account(&object.metadata.key());
                self.revocations().record(&Revoked::Uid(&object.metadata.uid), now + TERMINATION_LEEWAY);
                None
            }
            Input::ServiceAccounts => {
                let replaced =
                    self.inputs.write().set_account(object.metadata.key(), &object.metadata.uid)?;
                self.revocations().record(&Revoked::Uid(&replaced), now);
                None
            }
        }
    }

    /// Removes an object that no longer exists. Returns the subjects that may have lost permissions.
    pub(super) fn delete(&self, input: Input, key: &ObjectKey, now: Instant) -> Option<RbacChange> {
        let Input::Rbac(kind) = input else {
            let uid = self.inputs.write().delete_account(key)?;
            self.revocations().record(&Revoked::Uid(&uid), now);
            return None;
        };
        let change = self.inputs.write().rbac.delete(&RbacKey::new(kind, key));
        change.inspect(|change| self.revocations().record_change(change, now))
    }

    /// Removes an object that weir can no longer watch.
    pub(super) fn forget(&self, input: Input, key: &ObjectKey) {
        match input {
            Input::Rbac(kind) => drop(self.inputs.write().rbac.delete(&RbacKey::new(kind, key))),
            Input::ServiceAccounts => drop(self.inputs.write().delete_account(key)),
        }
    }

    /// Replaces the pod index by one of a snapshot.
    pub(super) fn load_pods(&self, index: PodIndex, now: Instant) {
        self.revocations().record(&Revoked::UnseenPods, now);
        self.pods.write().index = index;
    }

    /// Applies an event of a pod. `pod` is its new or last state, or `None` if that cannot be decoded.
    pub(super) fn update_pod(&self, key: &ObjectKey, pod: Option<Pod>, exists: bool, now: Instant) {
        if let Some(pod) = pod.as_ref().filter(|pod| pod.is_terminating || !exists) {
            let mut revocations = self.revocations();
            if exists {
                revocations.record(&Revoked::TerminatingPod(&pod.uid), now);
            } else {
                revocations.record(&Revoked::Uid(&pod.uid), now);
                revocations.record(&Revoked::Node { name: &pod.node, namespace: key.namespace() }, now);
            }
        }
        self.pods.write().index.update(key, pod.filter(|_| exists));
    }

    /// Whether weir has seen the removal of something that an allow may rest on, and knows no rule that still
    /// allows the read. A rule that still stands gives the same result as before, wherever it is in the chain.
    pub(super) fn may_have_lost(
        &self,
        user: Option<&Identity>,
        read: Option<&Attributes>,
        namespace: &str,
        allowed_at: Instant,
    ) -> bool {
        let is_affected = {
            let revocations = self.revocations();
            let has_lost_pod = |name| {
                revocations.follows(&Revoked::Node { name, namespace }, allowed_at)
                    || (!namespace.is_empty() && revocations.follows(&Revoked::UnseenPods, allowed_at))
            };
            revocations.change_follows(user, namespace, allowed_at)
                || user.and_then(node::name).is_some_and(has_lost_pod)
        };
        let still_allows = |(user, read): (&Identity, &Attributes)| {
            let node = node::name(user).filter(|_| self.last_chain.lock().has_node);
            is_privileged(user)
                || node.is_some_and(|node| self.by_node(node, read).is_some())
                || self.inputs.read().rbac.allows(user, read).is_some()
        };
        is_affected && !user.zip(read).is_some_and(still_allows)
    }

    pub(super) fn revocations(&self) -> MutexGuard<'_, Revocations> {
        self.revocations.lock()
    }

    /// The keys of an input's objects that are not in `listed`. Only the caller's task writes the inputs, so no
    /// decision waits behind this read.
    pub(super) fn unlisted(&self, input: Input, listed: &HashSet<ObjectKey>) -> Vec<ObjectKey> {
        self.inputs.read().unlisted(input, listed)
    }

    pub(super) fn inputs(&self) -> RwLockReadGuard<'_, Inputs> {
        self.inputs.read()
    }

    pub(super) fn inputs_mut(&self) -> RwLockWriteGuard<'_, Inputs> {
        self.inputs.write()
    }

    pub(super) fn pods_mut(&self) -> RwLockWriteGuard<'_, Pods> {
        self.pods.write()
    }

    /// Asks for the pod index, or for it to be kept.
    pub(super) fn want_pods(&self) {
        self.read_pods(|_| ());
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

fn is_privileged(user: &Identity) -> bool {
    user.groups.iter().any(|group| group == PRIVILEGED_GROUP)
}
