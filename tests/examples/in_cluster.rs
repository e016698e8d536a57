//! Follows the config maps of its pod's namespace with kube-rs' default configuration, and prints their names.
//!
//! tests/real/nodes runs this program as a routed pod.

use std::pin::pin;

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::{
    Api, Client, ResourceExt,
    runtime::{WatchStreamExt, watcher},
};

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    let config_maps: Api<ConfigMap> = Api::default_namespaced(Client::try_default().await?);
    let mut applied =
        pin!(watcher(config_maps, watcher::Config::default()).default_backoff().applied_objects());
    while let Some(event) = applied.next().await {
        match event {
            Ok(config_map) => println!("added {}", config_map.name_any()),
            Err(error) => eprintln!("{error:?}"),
        }
    }
    anyhow::bail!("the watcher has ended")
}
