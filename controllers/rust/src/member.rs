//! The public face of a member: joining, declaring kinds, the gate, and running.

use std::any::Any;
use std::collections::HashMap;
use std::fmt::{self, Debug};
use std::pin::pin;
use std::sync::{Arc, Weak};

use futures_util::FutureExt;
use futures_util::future::{BoxFuture, FusedFuture, try_join_all};
use kube::{Api, Client, Config, Resource};
use kube_runtime::controller::Action;
use kube_runtime::reflector::{ObjectRef, Store};
use kube_runtime::watcher;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use tokio::task::JoinSet;

use crate::cache::{Cache, qualified_kind};
use crate::decide::Times;
use crate::error::Error;
use crate::health::{Polls, check_access};
use crate::key::Key;
use crate::lease::{Exit, LeaseApi, LeaseLoop, cancel_before_deadline, enforce_deadline, exit_process};
use crate::ownership::{GateGuard, Ownership, Status};
use crate::slots::slot_of;
use crate::table::new_name;
use crate::triggers::Triggers;
use crate::wake::Beat;

/// Settings for tests. Members with different times can own one slot together.
#[derive(Clone, Copy, Debug, Default)]
pub struct Options {
    time_scale: Option<f64>,
}

impl Options {
    /// Multiplies every time of the protocol, by 0.001 to 1000.
    #[must_use]
    pub fn time_scale(mut self, scale: f64) -> Self {
        self.time_scale = Some(scale);
        self
    }

    fn resolve(self) -> Result<Times, Error> {
        let scale = self.time_scale.unwrap_or(1.0);
        if !(0.001..=1000.0).contains(&scale) {
            return Err(Error::SetUp(format!(
                "the time scale {scale} is not between 0.001 and 1000; outside tests, leave it unset"
            )));
        }
        Ok(Times::scaled(scale))
    }
}

/// Returns a new member of the group whose Lease has this name and lies in `config.default_namespace`.
///
/// It checks that the member may get, create and patch the Lease, and changes nothing: the member enters the table in
/// [`Member::run`], so a slow start holds no slots back. Leader election must use another Lease.
pub async fn join(config: Config, group: &str) -> Result<Member, Error> {
    join_with(config, group, Options::default()).await
}

/// Like [`join`], with settings for tests.
pub async fn join_with(mut config: Config, group: &str, options: Options) -> Result<Member, Error> {
    // The loop reads the Lease again before it retries.
    config.default_retry = false;
    // With a client of its own, no renewal waits behind the controller's requests.
    let client = Client::try_from(config).map_err(|error| Error::Client(Box::new(error)))?;
    Member::new(client, group, options, Arc::new(exit_process)).await
}

fn check_name(role: &str, name: &str) -> Result<(), Error> {
    let is_label = |label: &str| {
        let is_allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
        !label.is_empty() && label.chars().all(is_allowed) && label.trim_matches('-') == label
    };
    if name.len() <= 253 && name.split('.').all(is_label) {
        return Ok(());
    }
    Err(Error::SetUp(format!(
        "{name:?} is not the name of a {role}; use lower-case letters, digits, '-' and '.'"
    )))
}

/// One call of `primary`.
struct Primary {
    kind: String,
    /// A `Store<K>`.
    store: Box<dyn Any + Send>,
    polls: Weak<Polls>,
}

/// The declarations that come before `run`.
#[derive(Default)]
struct SetUp {
    is_primary: HashMap<String, bool>,
    primaries: Vec<Primary>,
    /// The kind of each call of `gate`.
    gates: Vec<String>,
    caches: Vec<BoxFuture<'static, ()>>,
    access_checks: Vec<BoxFuture<'static, Result<(), Error>>>,
    mistake: Option<String>,
    has_run: bool,
}

impl SetUp {
    fn gates_of(&self, kind: &str) -> usize {
        self.gates.iter().filter(|gated| *gated == kind).count()
    }

    fn primaries_of(&self, kind: &str) -> impl Iterator<Item = &Primary> {
        self.primaries.iter().filter(move |primary| primary.kind == kind)
    }

    /// A kind with more gates than trigger streams.
    fn untriggered(&self) -> Option<&String> {
        let streams =
            |kind: &str| self.primaries_of(kind).filter(|primary| primary.polls.strong_count() > 0).count();
        self.gates.iter().find(|kind| self.gates_of(kind) > streams(kind))
    }
}

fn untriggered(kind: &str) -> Error {
    Error::SetUp(format!(
        "a controller of {kind} would miss the objects of a slot that it takes over; call `primary` once for each \
         controller, and pass the result to `Controller::for_stream`"
    ))
}

/// One replica's part in a group. Clones share it.
///
/// Call [`primary`](Self::primary), perhaps [`owned`](Self::owned), and then [`run_controller`](Self::run_controller). The
/// crate's documentation has an example.
///
/// The stores hold this member's part only. A reconcile may read its own object and that object's children from them.
/// All other reads of a sharded kind need an `Api` or an ordinary reflector, which see every object.
#[derive(Clone)]
pub struct Member {
    api: LeaseApi,
    pub(crate) ownership: Arc<Ownership>,
    exit: Exit,
    set_up: Arc<Mutex<SetUp>>,
}

impl Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Member").field("name", &self.name()).field("status", &self.status()).finish()
    }
}

impl Member {
    pub(crate) async fn new(
        client: Client,
        group: &str,
        options: Options,
        exit: Exit,
    ) -> Result<Self, Error> {
        let times = options.resolve()?;
        check_name("Lease", group)?;
        check_name("namespace", client.default_namespace())?;
        let api = LeaseApi { client, group: group.to_owned(), timeout: times.timeout };
        api.check().await?;
        Ok(Self { api, ownership: Arc::new(Ownership::new(new_name(), times)), exit, set_up: Arc::default() })
    }

    /// The member's name in the table: the host name and a random suffix. It changes when the member joins again.
    pub fn name(&self) -> &str {
        self.ownership.name()
    }

    /// The member's state, and the group's as it was last read.
    pub fn status(&self) -> Status {
        self.ownership.status()
    }

    /// Declares a kind that the controller reconciles. The store holds the objects of this member's slots.
    ///
    /// The triggers are the objects that change, and all objects of a slot that opens. Lists are always consistent,
    /// whatever `config` says. Fails if the kind is also declared as owned.
    pub fn primary<K>(&self, api: Api<K>, config: watcher::Config) -> Result<(Store<K>, Triggers<K>), Error>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        self.declare(Key::Primary, api, config)
    }

    /// Declares a kind whose objects are cached with each of their owners, and by their own uid if none is a controller.
    ///
    /// It is for a reconciler that reads its children from the store. Otherwise `Controller::owns` needs less memory and
    /// traffic. The member receives all objects, and keeps its part. Fails if the kind is also declared as primary.
    pub fn owned<K>(&self, api: Api<K>, config: watcher::Config) -> Result<(Store<K>, Triggers<K>), Error>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        self.declare(Key::Owned, api, config)
    }

    /// Like [`owned`](Self::owned), if the reconciled objects are the controlling owners of all their children.
    ///
    /// Through weir the member then also receives only its part. Any other owner may miss a child, which is logged.
    pub fn controlled<K>(
        &self,
        api: Api<K>,
        config: watcher::Config,
    ) -> Result<(Store<K>, Triggers<K>), Error>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        self.declare(Key::Controlled, api, config)
    }

    fn declare<K>(
        &self,
        key: Key,
        api: Api<K>,
        config: watcher::Config,
    ) -> Result<(Store<K>, Triggers<K>), Error>
    where
        K: Resource<DynamicType = ()> + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    {
        let kind = K::kind(&());
        let mut set_up = self.set_up.lock();
        if set_up.has_run {
            return Err(Error::SetUp(format!(
                "{kind} is declared too late; declare every kind before `run`"
            )));
        }
        let is_primary = key == Key::Primary;
        if *set_up.is_primary.entry(qualified_kind::<K>()).or_insert(is_primary) != is_primary {
            return Err(Error::SetUp(format!(
                "{kind} is declared both primary and owned, but an object has one slot; declare it once, or run its \
                 controller in another group"
            )));
        }
        set_up.access_checks.push(check_access(api.clone(), config.clone()).boxed());
        let (cache, triggers) = Cache::new(Arc::clone(&self.ownership), key, api, config);
        let store = cache.store.clone();
        if is_primary {
            let polls = Weak::clone(&cache.polls);
            set_up.primaries.push(Primary {
                kind: qualified_kind::<K>(),
                store: Box::new(store.clone()),
                polls,
            });
        }
        set_up.caches.push(cache.run().boxed());
        Ok((store, triggers))
    }

    /// Wraps a reconcile function for `Controller::run`. It is called only for objects in this member's open slots, and
    /// a slot does not move until its futures have ended. Other requests are dropped.
    ///
    /// If the member cannot renew, the futures are dropped. Work that a reconcile has spawned must stop with its future.
    ///
    /// The member leaves when the result is dropped, as it is when its controller ends or panics.
    pub fn gate<K, Ctx, F, Fut, E>(
        &self,
        mut reconcile: F,
    ) -> impl FnMut(Arc<K>, Arc<Ctx>) -> BoxFuture<'static, Result<Action, E>> + use<K, Ctx, F, Fut, E>
    where
        K: Resource<DynamicType = ()> + Clone + 'static,
        F: FnMut(Arc<K>, Arc<Ctx>) -> Fut,
        Fut: Future<Output = Result<Action, E>> + Send + 'static,
        E: Send + 'static,
    {
        let stores = self.gated_stores::<K>();
        let guard = GateGuard(Arc::clone(&self.ownership));
        move |object: Arc<K>, context: Arc<Ctx>| {
            // Admission must not wait for the first poll: the slot could move away and back in between.
            let admitted = guard.admit(slot_of(object.meta().uid.as_deref().unwrap_or_default()));
            // The controller read the object before the admission, perhaps from the list before the claim.
            let reference = ObjectRef::from_obj(&*object);
            let mut cached = stores.iter().filter_map(|store| store.get(&reference));
            let current = cached.find(|current| current.meta().uid == object.meta().uid);
            let (Some(mut admitted), Some(current)) = (admitted, current) else {
                return std::future::ready(Ok(Action::await_change())).boxed();
            };
            let running = reconcile(current, context);
            async move {
                tokio::select! {
                    biased;
                    // The object is enqueued when its slot opens again.
                    () = admitted.cancelled() => Ok(Action::await_change()),
                    result = running => result,
                }
            }
            .boxed()
        }
    }

    fn gated_stores<K: Resource<DynamicType = ()> + Clone + 'static>(&self) -> Vec<Store<K>> {
        let mut set_up = self.set_up.lock();
        let stores = set_up.primaries.iter().filter_map(|primary| primary.store.downcast_ref::<Store<K>>());
        let stores: Vec<_> = stores.cloned().collect();
        if stores.is_empty() {
            let kind = K::kind(&());
            let mistake = format!("the gate needs a primary kind; call `primary` for {kind} before `gate`");
            // After the start, `run` can no longer return it.
            tracing::error!(mistake, "the gate will drop every request");
            set_up.mistake = Some(mistake);
        }
        set_up.gates.push(qualified_kind::<K>());
        stores
    }

    /// Fails unless each call of `primary` has a gate, and the controller of `K` has polled its triggers.
    pub(crate) fn check_controllers<K: Resource<DynamicType = ()>>(&self) -> Result<(), Error> {
        let set_up = self.set_up.lock();
        let mut kinds = set_up.primaries.iter().map(|primary| primary.kind.as_str());
        if let Some(kind) = kinds.find(|kind| set_up.primaries_of(kind).count() > set_up.gates_of(kind)) {
            return Err(Error::SetUp(format!(
                "a reader of {kind} without a gate would see this member's part only; wrap its reconcile function in \
                 `gate`, or give it an ordinary watcher in place of `primary`"
            )));
        }
        let kind = qualified_kind::<K>();
        let is_polled = |primary: &Primary| primary.polls.upgrade().is_some_and(|polls| polls.count() > 0);
        if !set_up.primaries_of(&kind).any(is_polled) {
            return Err(untriggered(&kind));
        }
        Ok(())
    }

    /// Takes part in the group and fills the caches until `shutdown` completes. Then it waits for the admitted
    /// reconciles, frees its slots and leaves the table. Controllers with ordinary watchers go on, so race them with
    /// this future in `select!`, or use [`run_controller`](Self::run_controller).
    ///
    /// It fails at start if a sharded kind may not be listed or watched. It leaves, and returns an error, if a gated
    /// controller ends before `shutdown`, or if a cache cannot list or watch for two minutes (20 seconds if forbidden).
    ///
    /// A member that cannot renew for 12 seconds, or finds the Lease deleted, cancels its reconciles and joins again.
    /// It exits the process with code 1 if a reconcile still runs 15 seconds after the last renewal, or at an eviction:
    /// other members are about to take its slots. Dropping the future stops the renewals, so end it through `shutdown`.
    pub async fn run(&self, shutdown: impl Future<Output = ()>) -> Result<(), Error> {
        let declared = self.take_caches()?;
        enforce_deadline(Arc::downgrade(&self.ownership), Arc::clone(&self.exit))?;
        let mut tasks: JoinSet<()> = declared.into_iter().collect();
        tasks.spawn(cancel_before_deadline(Arc::clone(&self.ownership)));
        let lease_loop = LeaseLoop {
            api: self.api.clone(),
            ownership: Arc::clone(&self.ownership),
            exit: Arc::clone(&self.exit),
            beat: Beat::default(),
        };
        let checks = try_join_all(std::mem::take(&mut self.set_up.lock().access_checks));
        let mut lease = JoinSet::new();
        lease.spawn(async move {
            // A slow server is no mistake. The caches notice a denial too, only later.
            if let Ok(Err(denial)) = tokio::time::timeout(lease_loop.ownership.times.timeout, checks).await {
                lease_loop.ownership.leave(Some(denial));
            }
            lease_loop.run().await
        });
        let mut shutdown = pin!(shutdown.fuse());
        loop {
            let failure = tokio::select! {
                biased;
                () = &mut shutdown => None,
                Some(Err(panic)) = tasks.join_next() => Some(Error::Task(panic)),
                Some(left) = lease.join_next() => break left.map_err(Error::Task)??,
            };
            self.ownership.leave(failure);
        }
        if self.ownership.has_lost_gate() && !shutdown.is_terminated() {
            return Err(Error::SetUp(
                "a gated controller has ended or panicked, so the member has left; restart the program"
                    .to_owned(),
            ));
        }
        Ok(())
    }

    /// Takes the caches in every case, so that their triggers end and a controller does not outlive a failed start.
    fn take_caches(&self) -> Result<Vec<BoxFuture<'static, ()>>, Error> {
        let mut set_up = self.set_up.lock();
        let caches = std::mem::take(&mut set_up.caches);
        let mistake = if std::mem::replace(&mut set_up.has_run, true) {
            "`run` was called twice; call `join` for a new member"
        } else if let Some(mistake) = &set_up.mistake {
            mistake.as_str()
        } else if set_up.gates.is_empty() {
            "two replicas could reconcile one object; wrap the reconcile function in `gate` before `run`"
        } else if let Some(kind) = set_up.untriggered() {
            return Err(untriggered(kind));
        } else {
            return Ok(caches);
        };
        Err(Error::SetUp(mistake.to_owned()))
    }
}
