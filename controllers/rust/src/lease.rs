//! The member's requests for the Lease: the check at start, the loop, and the deadline.

use std::io::Write;
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

use http::{Method, Request};
use kube::Client;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::decide::{Action, PAST_DEADLINE};
use crate::error::Error;
use crate::ownership::Ownership;
use crate::table::{Change, Lease, Metadata, new_lease};
use crate::wake::{Beat, Wake};

const CHECK_TIMEOUT: Duration = Duration::from_secs(30);
const DRY_RUN: &str = "?dryRun=All";

/// Ends the process with a reason. Tests record the reason instead.
pub(crate) type Exit = Arc<dyn Fn(&str) + Send + Sync>;

/// The requests for one Lease.
#[derive(Clone)]
pub(crate) struct LeaseApi {
    pub(crate) client: Client,
    pub(crate) group: String,
    pub(crate) timeout: Duration,
}

fn status_code(error: &kube::Error) -> Option<u16> {
    if let kube::Error::Api(status) = error { Some(status.code) } else { None }
}

impl LeaseApi {
    async fn send(&self, method: Method, suffix: &str, body: Option<&Value>) -> kube::Result<Metadata> {
        #[derive(Deserialize)]
        struct Object {
            metadata: Metadata,
        }
        let namespace = self.client.default_namespace();
        let content_type =
            if method == Method::PATCH { "application/json-patch+json" } else { "application/json" };
        let request = Request::builder()
            .method(method)
            .uri(format!("/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases{suffix}"))
            .header(http::header::CONTENT_TYPE, content_type)
            .body(body.map_or_default(|body| body.to_string().into_bytes()))
            .map_err(kube::Error::HttpError)?;
        match tokio::time::timeout(self.timeout, self.client.request::<Object>(request)).await {
            Ok(response) => response.map(|object| object.metadata),
            Err(elapsed) => Err(kube::Error::Service(Box::new(elapsed))),
        }
    }

    async fn get(&self) -> kube::Result<Option<Metadata>> {
        match self.send(Method::GET, &format!("/{}", self.group), None).await {
            Err(error) if status_code(&error) == Some(404) => Ok(None),
            found => found.map(Some),
        }
    }

    async fn create(&self, query: &str) -> kube::Result<Metadata> {
        self.send(Method::POST, query, Some(&new_lease(&self.group))).await
    }

    async fn patch(&self, query: &str, patch: &Value) -> kube::Result<Metadata> {
        self.send(Method::PATCH, &format!("/{}{query}", self.group), Some(patch)).await
    }

    fn full_name(&self) -> String {
        format!("{}/{}", self.client.default_namespace(), self.group)
    }

    fn parse(&self, metadata: Metadata) -> Result<Lease, Error> {
        Lease::parse(metadata).map_err(|problem| Error::Lease { lease: self.full_name(), problem })
    }

    /// Tries each verb without changing anything.
    pub(crate) async fn check(&self) -> Result<(), Error> {
        let api = Self { timeout: CHECK_TIMEOUT, ..self.clone() };
        if let Some(found) = api.get().await.map_err(|error| self.access_error("get", error))? {
            self.parse(found)?;
        }
        if let Some(error) = api.create(DRY_RUN).await.err().filter(|error| status_code(error) != Some(409)) {
            return Err(self.access_error("create", error));
        }
        match api.patch(DRY_RUN, &json!([])).await {
            Err(error) if status_code(&error) != Some(404) => Err(self.access_error("patch", error)),
            _ => Ok(()),
        }
    }

    fn access_error(&self, verb: &'static str, error: kube::Error) -> Error {
        let remedy = match status_code(&error) {
            Some(403) => "grant get, create and patch on leases.coordination.k8s.io in that namespace",
            Some(404) => "create the namespace, or name another",
            _ => "check the address of the apiserver and the credentials",
        };
        Error::Access { verb, lease: self.full_name(), remedy, source: Box::new(error) }
    }
}

enum Step {
    Again,
    Left,
    /// The member cannot leave in order.
    Aborted(Error),
}

/// Gets the Lease, decides, and sends at most one patch, until the member has left.
pub(crate) struct LeaseLoop {
    pub(crate) api: LeaseApi,
    pub(crate) ownership: Arc<Ownership>,
    pub(crate) exit: Exit,
    /// The last heartbeat. It keeps its wake until a patch has succeeded.
    pub(crate) beat: Beat,
}

impl Drop for LeaseLoop {
    fn drop(&mut self) {
        self.ownership.mark_unready();
    }
}

impl LeaseLoop {
    pub(crate) async fn run(mut self) -> Result<(), Error> {
        let poll = self.ownership.times.poll;
        loop {
            let pause = match self.step().await {
                Ok(Step::Again) => poll,
                Ok(Step::Left) => return self.ownership.finish(),
                Ok(Step::Aborted(error)) => {
                    // A member that has joined may have running reconciles.
                    if self.ownership.has_joined() {
                        (self.exit)(&error.to_string());
                    }
                    return self.ownership.finish().and(Err(error));
                }
                Err(_) if self.ownership.is_leaving() && !self.ownership.has_joined() => {
                    return self.ownership.finish();
                }
                Err(error) if matches!(status_code(&error), Some(409 | 422)) => {
                    tracing::debug!(%error, "another member changed the Lease first; reading it again");
                    poll / 10
                }
                Err(error) => {
                    tracing::warn!(%error, group = self.api.group, "cannot read or write the Lease; retrying");
                    poll
                }
            };
            let pause = pause + poll.mul_f64(rand::random::<f64>() / 5.0);
            let _ = tokio::time::timeout(pause, self.ownership.wake.notified()).await;
        }
    }

    async fn step(&mut self) -> kube::Result<Step> {
        let found = match self.api.get().await {
            // Past the deadline, the decision needs no Lease.
            Err(_) if self.ownership.is_past_deadline() => None,
            found => found?,
        };
        let lease = match found.map(|found| self.api.parse(found)).transpose() {
            Ok(lease) => lease,
            Err(error) => return Ok(Step::Aborted(error)),
        };
        match (self.ownership.decide(lease.as_ref()), lease) {
            (Action::Exit(reason), _) => Ok(self.aborted(reason)),
            (Action::Rejoin(reason), _) => {
                tracing::warn!(reason, member = self.ownership.name(), "lost the slots; joining again");
                Ok(Step::Again)
            }
            (Action::Finish, _) => Ok(Step::Left),
            (Action::Create, _) => self.api.create("").await.map(|_| Step::Again),
            (Action::Patch(change), Some(lease)) => self.write(&lease, &change).await,
            (Action::Wait | Action::Cancel | Action::Patch(_), _) => Ok(Step::Again),
        }
    }

    async fn write(&mut self, lease: &Lease, change: &Change) -> kube::Result<Step> {
        let name = self.ownership.name();
        let sent = self.ownership.now();
        self.ownership.change_unsent_wake(|unsent| self.beat.advance(unsent, lease.members.len()));
        let response = self.api.patch("", &lease.patch(name, &self.beat, change)).await?;
        self.beat.wake = Wake::default();
        let written = match self.api.parse(response) {
            Ok(written) => written,
            Err(error) => return Ok(Step::Aborted(error)),
        };
        if !self.ownership.learn(written, sent) {
            // The next decision ends the membership.
            return Ok(Step::Again);
        }
        if change.members.is_some() {
            let slots = self.ownership.target().slots;
            tracing::info!(member = name, %slots, evicted = ?change.evicted, "changed the table");
        }
        Ok(if change.removes(name) { Step::Left } else { Step::Again })
    }

    fn aborted(&self, reason: &str) -> Step {
        Step::Aborted(Error::Lease { lease: self.api.full_name(), problem: reason.to_owned() })
    }
}

/// Runs beside the loop, which may be waiting for a response.
pub(crate) async fn cancel_before_deadline(ownership: Arc<Ownership>) {
    loop {
        tokio::time::sleep(ownership.cancel_if_overdue()).await;
    }
}

/// Starts a thread that calls `exit` if a reconcile runs at the deadline. A task could be held up by that reconcile.
pub(crate) fn enforce_deadline(ownership: Weak<Ownership>, exit: Exit) -> Result<(), Error> {
    let enforce = move || {
        // Each running reconcile holds a reference.
        while let Some(member) = ownership.upgrade() {
            let pause = member.time_until_exit().unwrap_or(member.times.poll);
            drop(member);
            if pause.is_zero() {
                exit(PAST_DEADLINE);
                return;
            }
            std::thread::park_timeout(pause);
        }
    };
    std::thread::Builder::new()
        .name("shard-deadline".to_owned())
        .spawn(enforce)
        .map(drop)
        .map_err(Error::Thread)
}

#[expect(
    clippy::disallowed_methods,
    reason = "other members are about to take the slots of running reconciles"
)]
pub(crate) fn exit_process(reason: &str) {
    let line = format!("sharding: exiting at once: {reason}\n");
    let (written, wait) = mpsc::sync_channel(1);
    // A full pipe on standard error must not keep the process alive.
    let _ = std::thread::Builder::new().spawn(move || {
        let _ = std::io::stderr().write_all(line.as_bytes());
        let _ = written.send(());
    });
    let _ = wait.recv_timeout(Duration::from_millis(500));
    std::process::exit(1);
}
