//! The operator whose memory and traffic `make bench-controllers` compares with and without sharding.
//!
//!     measured_operator MODE
//!
//! ConfigMaps own Secrets in the kubeconfig's namespace. It prints a line for each reconcile, and writes nothing.

use std::{
    convert::Infallible,
    future::ready,
    io::{self, Write},
    sync::Arc,
};

use futures_util::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, Client, Config, ResourceExt,
    runtime::{Controller, WatchStreamExt, controller::Action, reflector, watcher},
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> anyhow::Result<()> {
    let mode = std::env::args().nth(1).unwrap_or_default();
    let config = Box::pin(Config::infer()).await?;
    let client = Client::try_from(config.clone())?;
    let objects = Api::<ConfigMap>::default_namespaced(client.clone());
    let children = Api::<Secret>::default_namespaced(client);
    let all = watcher::Config::default;

    if let Some(mode) = mode.strip_prefix("unsharded-") {
        let controller = Controller::new(objects, all());
        let controller = match mode {
            "owns" => controller.owns(children, all()),
            "store" => {
                let (_, writer) = reflector::store();
                controller.owns_stream(watcher(children, all()).reflect(writer).touched_objects())
            }
            _ => anyhow::bail!("an unsharded mode is unsharded-owns or unsharded-store"),
        };
        controller.run(reconcile, retry, Arc::new(())).for_each(|_| ready(())).await;
        return Ok(());
    }

    let member = Box::pin(weir_sharding::join(config, "site-operator")).await?;
    let (store, changed) = member.primary(objects, all())?;
    let controller = Controller::for_stream(changed, store);
    let controller = match mode.as_str() {
        "owns" => controller.owns(children, all()),
        "owned" => controller.owns_stream(member.owned(children, all())?.1),
        "controlled" => controller.owns_stream(member.controlled(children, all())?.1),
        _ => anyhow::bail!("a sharded mode is owns, owned or controlled"),
    };
    Ok(Box::pin(member.run_controller(controller, reconcile, retry, Arc::new(()))).await?)
}

async fn reconcile(object: Arc<ConfigMap>, _: Arc<()>) -> Result<Action, Infallible> {
    let _ = writeln!(io::stdout(), "reconciled {}", object.name_any());
    Ok(Action::await_change())
}

fn retry(_: Arc<ConfigMap>, never: &Infallible, _: Arc<()>) -> Action {
    match *never {}
}
