//! Runs kube-rs' unmodified watcher and reflector against weir for two collections, and prints every event.
//!
//! tests/real/clients runs this program and verifies its output, which is one JSON line per event. An empty
//! line on stdin prints the reflectors' stores. The program exits when stdin closes.
//!
//!     follow KUBECONFIG NAMESPACE list|stream

use std::{
    fmt::Debug,
    io::{self, BufRead, Write},
};

use anyhow::Context;
use futures_util::{StreamExt, future::BoxFuture};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, Config, Resource, ResourceExt,
    api::{ApiResource, DynamicObject, GroupVersionKind},
    config::{KubeConfigOptions, Kubeconfig},
    runtime::{
        WatchStreamExt,
        reflector::{Store, store::Writer},
        watcher::{self, Event},
    },
};
use serde::de::DeserializeOwned;
use serde_json::{Map, Value, json};

/// A resource and the selectors to watch it with.
struct WatchTarget {
    plural: &'static str,
    config: watcher::Config,
}

/// Returns the keys and resourceVersions in a reflector's store.
type StoreSnapshot = Box<dyn Fn() -> Map<String, Value> + Send>;

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let arguments: Vec<String> = std::env::args().collect();
    let [_, kubeconfig, namespace, start] = arguments.as_slice() else {
        anyhow::bail!("usage: follow KUBECONFIG NAMESPACE list|stream");
    };
    let config = match start.as_str() {
        "list" => watcher::Config::default(),
        "stream" => watcher::Config::default().streaming_lists(),
        other => anyhow::bail!("start {other:?} is neither list nor stream"),
    };
    let client = connect(kubeconfig).await?;
    let gauge = ApiResource::from_gvk_with_plural(
        &GroupVersionKind::gvk("metering.weir.test", "v1", "Gauge"),
        "gauges",
    );
    let gauges: Api<DynamicObject> = Api::namespaced_with(client.clone(), namespace, &gauge);
    let config_maps: Api<ConfigMap> = Api::namespaced(client, namespace);

    let left = WatchTarget { plural: "configmaps", config: config.clone().labels("side=left") };
    let all = WatchTarget { plural: "gauges", config };
    let (left_snapshot, following_left) = follow(config_maps, (), left);
    let (all_snapshot, following_all) = follow(gauges, gauge, all);
    let snapshots = tokio::task::spawn_blocking(move || {
        serve_snapshots(&[("configmaps", left_snapshot), ("gauges", all_snapshot)])
    });
    tokio::select! {
        end = snapshots => end?,
        end = following_left => end,
        end = following_all => end,
    }
}

async fn connect(kubeconfig: &str) -> anyhow::Result<Client> {
    let read = Kubeconfig::read_from(kubeconfig)?;
    let config = Config::from_custom_kubeconfig(read, &KubeConfigOptions::default()).await?;
    Ok(Client::try_from(config)?)
}

/// Starts a watcher that feeds a reflector. It never ends, because kube-rs retries every error.
fn follow<K>(
    api: Api<K>,
    kind: K::DynamicType,
    target: WatchTarget,
) -> (StoreSnapshot, BoxFuture<'static, anyhow::Result<()>>)
where
    K: Resource + Clone + Debug + DeserializeOwned + Send + Sync + 'static,
    K::DynamicType: Eq + std::hash::Hash + Clone + Send + Sync + 'static,
{
    let writer = Writer::<K>::new(kind);
    let reader: Store<K> = writer.as_reader();
    let WatchTarget { plural, config } = target;
    let snapshot = move || {
        reader.state().iter().map(|object| (key(&**object), json!(object.resource_version()))).collect()
    };
    let run = async move {
        let events = watcher::watcher(api, config).default_backoff().reflect(writer);
        let mut events = std::pin::pin!(events);
        while let Some(event) = events.next().await {
            print_line(&event_line(plural, event))?;
        }
        anyhow::bail!("the watcher of {plural} has ended")
    };
    (Box::new(snapshot), Box::pin(run))
}

/// Encodes a watcher event in the format that the suite parses.
fn event_line<K: ResourceExt>(plural: &str, event: watcher::Result<Event<K>>) -> Value {
    let of = |value: &str, object: &K| json!({"kind": plural, "what": value, "key": key(object), "rv": object.resource_version()});
    match event {
        Ok(Event::Init) => json!({"kind": plural, "what": "listing"}),
        Ok(Event::InitApply(object)) => of("listed", &object),
        Ok(Event::InitDone) => json!({"kind": plural, "what": "synced"}),
        Ok(Event::Apply(object)) => of("applied", &object),
        Ok(Event::Delete(object)) => of("deleted", &object),
        Err(watcher::Error::WatchError(status)) if status.code == 410 => {
            json!({"kind": plural, "what": "expired", "why": status.message})
        }
        Err(error) => json!({"kind": plural, "what": "failed", "why": format!("{error:?}")}),
    }
}

fn key<K: ResourceExt>(object: &K) -> String {
    format!("{}/{}", object.namespace().unwrap_or_default(), object.name_any())
}

/// Prints the reflectors' stores for each line on stdin.
fn serve_snapshots(reflectors: &[(&str, StoreSnapshot)]) -> anyhow::Result<()> {
    for line in io::stdin().lock().lines() {
        line.context("stdin")?;
        let snapshot: Map<String, Value> =
            reflectors.iter().map(|(plural, snapshot)| ((*plural).to_owned(), snapshot().into())).collect();
        print_line(&json!({"held": snapshot}))?;
    }
    Ok(())
}

/// Writes one line atomically with respect to other threads.
fn print_line(value: &Value) -> anyhow::Result<()> {
    let mut stdout = io::stdout().lock();
    writeln!(stdout, "{value}").and_then(|()| stdout.flush()).context("stdout")
}
