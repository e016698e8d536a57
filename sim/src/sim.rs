//! Shared handle to a simulation: a cluster behind a lock, plus change notification.
//!
//! The lock is held for one read or write, never across an await. Changes must go through [`Sim::with`],
//! which wakes the watches; any other change would be seen late.

use std::collections::{HashSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use http::StatusCode;
use parking_lot::Mutex;
use tokio::sync::watch;
use weir_core::Status;

use crate::catalog::ResourceId;
use crate::cluster::{Cluster, ClusterConfig, Record};
use crate::fault::{Effect, Fault, Frozen, InstanceId, RequestFilter, Rule, UserLookups};
use crate::instance::InstanceLag;
use crate::json::Node;
use crate::release::Release;
use crate::users::{User, Users};
use crate::write::{Op, WriteOutcome};

/// Configuration of a [`Sim`].
#[derive(Debug, Clone)]
pub struct SimConfig {
    /// The cluster.
    pub cluster: ClusterConfig,
    /// Bearer tokens and their users.
    pub users: Vec<(String, User)>,
    /// Timeouts and intervals.
    pub timing: Timing,
}

/// Timeouts and intervals of the HTTP server. The defaults are kube-apiserver's.
#[derive(Debug, Clone)]
pub struct Timing {
    /// How long a request waits for a revision.
    pub patience: Duration,
    /// Interval between periodic bookmarks.
    pub bookmark_period: Duration,
    /// How long before its timeout a watch gets its last bookmark.
    pub last_bookmark: Duration,
    /// Delay of the first periodic bookmark on a watch with an initial-events-end bookmark.
    pub(crate) first_bookmark: Duration,
    /// Timeout of a watch without `timeoutSeconds`.
    pub(crate) watch_timeout: Duration,
}

/// A request log entry, with the fields that an audit log would record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequestLine {
    /// The instance that received the request.
    pub instance: InstanceId,
    /// The authorization verb; the lowercase method for a non-resource path.
    pub verb: String,
    /// The path and the query as sent, without the scheme and the host that HTTP/2 adds.
    pub uri: String,
    /// The User-Agent header.
    pub user_agent: String,
    /// The user name; empty if authentication or impersonation failed.
    pub user: String,
    /// The response status code.
    pub code: u16,
}

/// A running simulation. Clones share its state.
#[derive(Debug, Clone)]
pub struct Sim(Arc<Shared>);

/// Handle for injecting faults into one instance.
#[derive(Debug, Clone)]
pub struct InstanceHandle {
    sim: Sim,
    id: InstanceId,
}

#[derive(Debug)]
struct Shared {
    cluster: Mutex<Cluster>,
    users: Mutex<Users>,
    requests: Mutex<VecDeque<RequestLine>>,
    /// User agents that have sent `Accept-Encoding`; at most [`MAX_LOGGED_REQUESTS`], later ones are not
    /// recorded.
    encoding_agents: Mutex<HashSet<String>>,
    changed: watch::Sender<u64>,
    timing: Timing,
}

/// Capacity of the request log, about 10 MB. The oldest entries are evicted, so tests that assert on requests
/// should drain it with [`Sim::take_requests`].
const MAX_LOGGED_REQUESTS: usize = 65_536;

impl Default for SimConfig {
    fn default() -> Self {
        Self {
            cluster: ClusterConfig::default(),
            users: vec![("admin".to_owned(), User::admin("admin"))],
            timing: Timing::default(),
        }
    }
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            patience: Duration::from_secs(3),
            bookmark_period: Duration::from_secs(60),
            last_bookmark: Duration::from_secs(2),
            first_bookmark: Duration::from_secs(1),
            watch_timeout: Duration::from_secs(2_700),
        }
    }
}

impl Sim {
    /// Starts a simulation; nothing listens yet.
    pub fn new(config: SimConfig) -> Self {
        let mut users = Users::default();
        for (token, user) in config.users {
            users.set(&token, user);
        }
        Self(Arc::new(Shared {
            cluster: Mutex::new(Cluster::new(config.cluster)),
            users: Mutex::new(users),
            requests: Mutex::new(VecDeque::new()),
            encoding_agents: Mutex::default(),
            changed: watch::Sender::new(0),
            timing: config.timing,
        }))
    }

    /// Runs `change` on the cluster, then wakes all waiting requests.
    pub fn with<T>(&self, change: impl FnOnce(&mut Cluster) -> T) -> T {
        let result = change(&mut self.0.cluster.lock());
        self.0.changed.send_modify(|count| *count += 1);
        result
    }

    /// Reads the cluster without waking waiting requests.
    pub fn read<T>(&self, read: impl FnOnce(&Cluster) -> T) -> T {
        read(&self.0.cluster.lock())
    }

    /// Applies one write.
    ///
    /// # Errors
    ///
    /// 404, 409 or 422, with kube-apiserver's messages.
    pub fn apply(&self, op: Op) -> Result<WriteOutcome, Status> {
        self.with(|cluster| cluster.apply(op))
    }

    /// Compacts the log up to its current revision.
    pub fn compact(&self) {
        self.with(|cluster| cluster.inject(Fault::Compact));
    }

    /// Takes a backup of the log.
    pub fn back_up(&self) {
        self.with(|cluster| cluster.inject(Fault::Backup));
    }

    /// Restores the latest backup and restarts all instances.
    pub fn restore(&self) {
        self.with(|cluster| cluster.inject(Fault::Restore));
    }

    /// Adds a default to a custom resource. Objects change without new revisions, and its watches end.
    pub fn add_default(&self, resource: ResourceId, path: &[&str], value: Node) {
        let path = path.iter().map(|key| (*key).to_owned()).collect();
        self.with(|cluster| cluster.inject(Fault::AddDefault { resource, path, value }));
    }

    /// The retained events, compactions, restores and rewrites, oldest first.
    pub fn log(&self) -> Vec<Record> {
        self.lock_cluster(|cluster| cluster.record().cloned().collect())
    }

    /// Looks up a resource by a name such as `pods` or `deployments.apps`.
    pub fn resource(&self, name: &str) -> Option<ResourceId> {
        self.lock_cluster(|cluster| cluster.resource(name))
    }

    /// Returns the fault injection handle of an instance.
    pub fn instance(&self, index: usize) -> InstanceHandle {
        InstanceHandle { sim: self.clone(), id: InstanceId(index) }
    }

    /// Reads or changes the users and their permissions.
    pub fn with_users<T>(&self, change: impl FnOnce(&mut Users) -> T) -> T {
        change(&mut self.0.users.lock())
    }

    /// The requests received since the last call, oldest first; at most the last 65,536.
    pub fn take_requests(&self) -> Vec<RequestLine> {
        self.0.requests.lock().drain(..).collect()
    }

    /// Whether any request with this user agent had an `Accept-Encoding` header. The simulation never
    /// compresses.
    pub fn saw_accept_encoding(&self, user_agent: &str) -> bool {
        self.0.encoding_agents.lock().contains(user_agent)
    }

    pub(crate) fn record_accept_encoding(&self, user_agent: &str) {
        let mut agents = self.0.encoding_agents.lock();
        if agents.len() < MAX_LOGGED_REQUESTS {
            agents.insert(user_agent.to_owned());
        }
    }

    /// Runs `action` on the cluster without waking waiting requests. It must not change state that they
    /// wait for.
    pub(crate) fn lock_cluster<T>(&self, action: impl FnOnce(&mut Cluster) -> T) -> T {
        action(&mut self.0.cluster.lock())
    }

    pub(crate) fn log_request(&self, entry: RequestLine) {
        let mut requests = self.0.requests.lock();
        if requests.len() == MAX_LOGGED_REQUESTS {
            requests.pop_front();
        }
        requests.push_back(entry);
    }

    pub(crate) fn changes(&self) -> watch::Receiver<u64> {
        self.0.changed.subscribe()
    }

    pub(crate) fn timing(&self) -> &Timing {
        &self.0.timing
    }
}

impl InstanceHandle {
    /// Makes the instance lag by `revisions`.
    pub fn delay(&self, revisions: u64) {
        self.inject(Fault::Pace(self.id, InstanceLag::Behind(revisions)));
    }

    /// Stops the instance from applying events. It keeps serving requests.
    pub fn hold(&self) {
        self.inject(Fault::Pace(self.id, InstanceLag::Held));
    }

    /// Removes any lag.
    pub fn catch_up(&self) {
        self.inject(Fault::Pace(self.id, InstanceLag::Current));
    }

    /// Stops the instance from responding, like SIGSTOP.
    pub fn freeze(&self) {
        self.inject(Fault::Freeze(self.id, Frozen::Yes));
    }

    /// Ends a freeze.
    pub fn thaw(&self) {
        self.inject(Fault::Freeze(self.id, Frozen::No));
    }

    /// Stalls the instance's watches of a resource. Other requests are still served.
    pub fn mute(&self, resource: ResourceId) {
        self.inject(Fault::Mute(self.id, resource, Frozen::Yes));
    }

    /// Resumes muted watches.
    pub fn unmute(&self, resource: ResourceId) {
        self.inject(Fault::Mute(self.id, resource, Frozen::No));
    }

    /// Restarts the instance: its watches are aborted and its watch history is discarded.
    pub fn restart(&self) {
        self.inject(Fault::Restart(self.id));
    }

    /// Restarts the instance as another release.
    pub fn become_release(&self, release: Release) {
        self.inject(Fault::Release(self.id, release));
    }

    /// Ends all its watches cleanly.
    pub fn end_streams(&self) {
        self.inject(Fault::EndStreams(self.id));
    }

    /// Aborts all its watches.
    pub fn cut_streams(&self) {
        self.inject(Fault::CutStreams(self.id));
    }

    /// Rejects the next `times` matching requests with 429, as while the watch cache is initializing.
    pub fn not_ready(&self, filter: RequestFilter, times: u32) {
        self.inject(Fault::Rule(self.id, Rule { fits: filter, times, effect: Effect::NotReady }));
    }

    /// Discards its watch history of a resource.
    pub fn forget_history(&self, resource: ResourceId) {
        self.inject(Fault::ForgetHistory(self.id, resource));
    }

    /// Drops the next event of a resource from its watches.
    pub fn lose_next(&self, resource: ResourceId) {
        self.inject(Fault::LoseNext(self.id, resource));
    }

    /// Rejects the next `times` matching requests with status `code`.
    pub fn refuse(&self, filter: RequestFilter, times: u32, code: u16) {
        self.inject(Fault::Rule(self.id, Rule { fits: filter, times, effect: Effect::Refuse(code) }));
    }

    /// Aborts the next watch of a resource after `events` events.
    pub fn cut_after(&self, resource: ResourceId, events: u32) {
        let effect = Effect::CutAfter(events);
        self.inject(Fault::Rule(
            self.id,
            Rule { fits: RequestFilter::both("watch", resource), times: 1, effect },
        ));
    }

    /// Accepts the next `times` watches of a resource and ends each with an ERROR event that carries `code`
    /// and `retry_after` (in seconds).
    pub fn fail_watches(&self, resource: ResourceId, times: u32, code: u16, retry_after: u32) {
        let effect = Effect::FailWith(code, retry_after);
        self.inject(Fault::Rule(
            self.id,
            Rule { fits: RequestFilter::both("watch", resource), times, effect },
        ));
    }

    /// Splits the next watch of a resource into chunks of `bytes` bytes.
    pub fn in_pieces(&self, resource: ResourceId, bytes: usize) {
        let effect = Effect::InPieces(bytes);
        self.inject(Fault::Rule(
            self.id,
            Rule { fits: RequestFilter::both("watch", resource), times: 1, effect },
        ));
    }

    /// Aborts the body of the next list of a resource after `bytes` bytes.
    pub fn truncate_at(&self, resource: ResourceId, bytes: usize) {
        let effect = Effect::TruncateAt(bytes);
        self.inject(Fault::Rule(
            self.id,
            Rule { fits: RequestFilter::both("list", resource), times: 1, effect },
        ));
    }

    /// Rate limits all response bodies; `None` removes the limit, except from open watches.
    pub fn throttle(&self, bytes_per_second: Option<u32>) {
        self.throttle_only(RequestFilter::default(), bytes_per_second);
    }

    /// Rate limits only the responses to matching requests. Replaces any earlier limit.
    pub fn throttle_only(&self, filter: RequestFilter, bytes_per_second: Option<u32>) {
        self.inject(Fault::Throttle(self.id, filter, bytes_per_second));
    }

    /// Makes a check of the instance's `/readyz` fail, or none. The instance serves as before.
    pub fn set_failing_check(&self, check: Option<&'static str>) {
        self.sim.with(|cluster| cluster.rules(self.id).failing_check = check);
    }

    /// Makes the instance's `/flagz` show an `authorization-mode`, such as `Node,RBAC`. Its decisions do not change.
    pub fn show_authorizers(&self, modes: &'static str) {
        self.sim.with(|cluster| cluster.rules(self.id).shown_authorizers = Some(modes));
    }

    /// Makes the instance's `/flagz` show an `authorization-config` in place of the modes. Its decisions do not change.
    pub fn show_authorization_config(&self, path: &'static str) {
        self.show_authorizers("");
        self.sim.with(|cluster| cluster.rules(self.id).shown_authorization_config = path);
    }

    /// Makes the instance's reviews wait, or lets them complete.
    pub fn hold_reviews(&self, is_held: bool) {
        self.sim.with(|cluster| cluster.rules(self.id).holds_reviews = is_held);
    }

    /// Sets how the instance treats SelfSubjectReviews. Access reviews are not affected.
    pub fn set_user_lookups(&self, lookups: UserLookups) {
        self.sim.with(|cluster| cluster.rules(self.id).user_lookups = lookups);
    }

    /// Makes the instance's open watches hang for ever, while new requests work, as behind a gateway that has
    /// stopped choosing a broken apiserver.
    pub fn hang_open_watches(&self) {
        self.sim.with(|cluster| cluster.rules(self.id).hangs += 1);
    }

    /// Makes the instance's bookmarks name the next revision before its event, or ends that.
    pub fn send_early_bookmarks(&self, is_early: bool) {
        self.sim.with(|cluster| cluster.rules(self.id).has_early_bookmarks = is_early);
    }

    /// Makes a gateway answer every new request for the instance with an error of its own, or ends
    /// that.
    pub fn set_gateway_status(&self, status: Option<StatusCode>) {
        self.sim.with(|cluster| cluster.rules(self.id).gateway_status = status);
    }

    fn inject(&self, fault: Fault) {
        self.sim.with(|cluster| cluster.inject(fault));
    }
}
