//! The Rust controller of the acceptance test in tests/real/sharding.
//!
//! It behaves and prints as controllers/go/internal/member does, which describes both.
//!
//!     sharded_member LEASE_NAMESPACE NAMESPACE TIME_SCALE HOLD_DIRECTORY

use std::{
    fmt::Debug,
    io::{self, Write},
    path::PathBuf,
    sync::Arc,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, Client, Config, Resource, ResourceExt,
    api::{Patch, PatchParams, PostParams},
    runtime::{
        Controller,
        controller::{self, Action},
        reflector::{ObjectRef, Store},
        watcher,
    },
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::signal::unix::{SignalKind, signal};
use weir_sharding::{Member, Options};

#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: weir_tests::heap::Jemalloc = weir_tests::heap::Jemalloc;

/// Tells the reconciler's writes from any that the library might send.
const FIELD_MANAGER: &str = "reconciler";

struct Context {
    object_api: Api<ConfigMap>,
    child_api: Api<Secret>,
    objects: Store<ConfigMap>,
    children: Store<Secret>,
    holds: PathBuf,
}

/// The resourceVersions of an object and its child. `None` was missing, or was not written.
#[derive(Default, Serialize)]
struct Revisions {
    object: Option<String>,
    child: Option<String>,
}

/// Prints the event `cancelled` if the library drops a reconcile. In Go, a cancelled reconcile returns.
struct Running<'a> {
    name: &'a str,
    has_returned: bool,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        if !self.has_returned {
            emit(&json!({"event": "cancelled", "at": now(), "name": self.name}));
        }
    }
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, lease_namespace, namespace, scale, holds] = arguments.as_slice() else {
        anyhow::bail!("usage: sharded_member LEASE_NAMESPACE NAMESPACE TIME_SCALE HOLD_DIRECTORY");
    };
    let mut config = Box::pin(Config::infer()).await?;
    config.default_namespace.clone_from(lease_namespace);
    let client = Client::try_from(config.clone())?;
    let options = Options::default().time_scale(scale.parse()?);
    let member = Box::pin(weir_sharding::join_with(config, "site-operator", options)).await?;

    let object_api = Api::<ConfigMap>::namespaced(client.clone(), namespace);
    let child_api = Api::<Secret>::namespaced(client, namespace);
    let (objects, object_triggers) = member.primary(object_api.clone(), watcher::Config::default())?;
    let (children, child_triggers) = member.controlled(child_api.clone(), watcher::Config::default())?;
    let context =
        Arc::new(Context { object_api, child_api, objects: objects.clone(), children, holds: holds.into() });
    let controller = Controller::for_stream(object_triggers, objects)
        .owns_stream(child_triggers)
        .with_config(controller::Config::default().concurrency(4));
    tokio::select! {
        left = Box::pin(member.run_controller(controller, reconcile, retry, Arc::clone(&context))) => Ok(left?),
        ended = report(&member, &context) => ended,
    }
}

async fn reconcile(object: Arc<ConfigMap>, context: Arc<Context>) -> kube::Result<Action> {
    let name = object.name_any();
    let hold = context.holds.join(&name);
    let is_held = hold.exists();
    emit(&json!({"event": "start", "at": now(), "name": name, "uid": object.uid(), "held": is_held}));
    let mut running = Running { name: &name, has_returned: false };
    while is_held && hold.exists() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let mut read = Revisions::default();
    let mut wrote = Revisions::default();
    let result = Box::pin(converge(&object, &context, &mut read, &mut wrote)).await;
    let failed = result.is_err();
    running.has_returned = true;
    emit(&json!({"event": "end", "at": now(), "name": name, "read": read, "wrote": wrote, "failed": failed}));
    result.map(|()| Action::await_change())
}

fn retry(_: Arc<ConfigMap>, error: &kube::Error, _: Arc<Context>) -> Action {
    let _ = writeln!(io::stderr(), "{error}");
    Action::requeue(Duration::from_millis(200))
}

async fn converge(
    object: &ConfigMap,
    context: &Context,
    read: &mut Revisions,
    wrote: &mut Revisions,
) -> kube::Result<()> {
    let name = object.name_any();
    let namespace = object.namespace().unwrap_or_default();
    if context.objects.get(&ObjectRef::new(&name).within(&namespace)).is_none() {
        return Ok(());
    }
    let child = context.children.get(&ObjectRef::new(&name).within(&namespace));
    read.object = object.resource_version();
    read.child = child.as_deref().and_then(ResourceExt::resource_version);
    let want = object.annotations().get("want").map_or("", String::as_str);
    wrote.child = match child {
        Some(child) => annotate(&context.child_api, &*child, want).await?,
        None => create_child(&context.child_api, object, want).await?,
    };
    wrote.object = annotate(&context.object_api, object, want).await?;
    Ok(())
}

async fn create_child(api: &Api<Secret>, object: &ConfigMap, have: &str) -> kube::Result<Option<String>> {
    let mut child = Secret::default();
    child.metadata.name = Some(object.name_any());
    child.annotations_mut().insert("have".to_owned(), have.to_owned());
    child.owner_references_mut().extend(object.controller_owner_ref(&()));
    let params = PostParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PostParams::default() };
    Ok(api.create(&params, &child).await?.resource_version())
}

/// Sets the annotation `have`, and returns the new resourceVersion if that took a write.
async fn annotate<K>(api: &Api<K>, object: &K, have: &str) -> kube::Result<Option<String>>
where
    K: Resource + Clone + Debug + DeserializeOwned,
{
    if object.annotations().get("have").is_some_and(|value| value == have) {
        return Ok(None);
    }
    let patch =
        json!({"metadata": {"resourceVersion": object.resource_version(), "annotations": {"have": have}}});
    let params = PatchParams { field_manager: Some(FIELD_MANAGER.to_owned()), ..PatchParams::default() };
    Ok(api.patch(&object.name_any(), &params, &Patch::Merge(patch)).await?.resource_version())
}

/// Prints each change of the status, and the memory in use on SIGUSR1.
async fn report(member: &Member, context: &Context) -> anyhow::Result<()> {
    let mut asked = signal(SignalKind::user_defined1())?;
    let mut last = Value::Null;
    loop {
        let is_asked = tokio::time::timeout(Duration::from_millis(50), asked.recv()).await.is_ok();
        let status = member.status();
        if is_asked {
            let heap = heap_bytes()?;
            emit(&json!({
                "event": "usage", "heap": heap,
                "objects": context.objects.len(), "children": context.children.len(),
            }));
        }
        let line = json!({
            "event": "status", "name": member.name(), "joined": status.joined,
            "syncing": status.syncing, "open": status.open, "draining": status.draining,
        });
        if line != last {
            emit(&line);
            last = line;
        }
    }
}

/// Returns the nanoseconds since the Unix epoch.
fn now() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos() as u64)
}

/// Prints a line with one write, so that SIGKILL loses nothing.
fn emit(line: &Value) {
    let _ = io::stdout().write_all(format!("{line}\n").as_bytes());
}

#[cfg(target_os = "linux")]
fn heap_bytes() -> anyhow::Result<usize> {
    Ok(weir_tests::heap::allocated_bytes()?)
}

#[cfg(not(target_os = "linux"))]
fn heap_bytes() -> anyhow::Result<usize> {
    anyhow::bail!("measuring the heap needs Linux")
}
