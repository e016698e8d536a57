//! An operator that keeps a ConfigMap for each Site of `controllers/site-crd.yaml`. Any number of replicas can run
//! at once. A comment marks each line that sharding adds or changes.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::{Controller, watcher};
use kube::{Api, Client, Config, Resource, ResourceExt};
use serde::Deserialize;
use serde_json::json;

#[derive(Clone, Debug, Deserialize)]
struct Site {
    metadata: ObjectMeta,
    spec: SiteSpec,
    #[serde(default)]
    status: SiteStatus,
}

#[derive(Clone, Debug, Deserialize)]
struct SiteSpec {
    content: String,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct SiteStatus {
    observed_generation: Option<i64>,
}

// A real project gets these two implementations from `#[derive(CustomResource)]`.
impl k8s_openapi::Resource for Site {
    const API_VERSION: &'static str = "example.weir.dev/v1";
    const GROUP: &'static str = "example.weir.dev";
    const KIND: &'static str = "Site";
    const VERSION: &'static str = "v1";
    const URL_PATH_SEGMENT: &'static str = "sites";
    type Scope = NamespaceResourceScope;
}

impl k8s_openapi::Metadata for Site {
    type Ty = ObjectMeta;

    fn metadata(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

async fn reconcile(site: Arc<Site>, client: Arc<Client>) -> kube::Result<Action> {
    let name = site.name_any();
    let namespace = site.namespace().unwrap_or_default();
    let page = ConfigMap {
        metadata: ObjectMeta {
            name: Some(name.clone()),
            owner_references: site.controller_owner_ref(&()).map(|owner| vec![owner]),
            ..ObjectMeta::default()
        },
        data: Some(BTreeMap::from([("index.html".to_owned(), site.spec.content.clone())])),
        ..ConfigMap::default()
    };
    let pages = Api::<ConfigMap>::namespaced(Client::clone(&client), &namespace);
    pages.patch(&name, &PatchParams::apply("site-operator").force(), &Patch::Apply(page)).await?;

    if site.status.observed_generation != site.metadata.generation {
        let status = json!({
            "metadata": { "resourceVersion": site.metadata.resource_version },
            "status": { "observedGeneration": site.metadata.generation },
        });
        let sites = Api::<Site>::namespaced(Client::clone(&client), &namespace);
        sites.patch_status(&name, &PatchParams::default(), &Patch::Merge(status)).await?;
    }
    Ok(Action::await_change())
}

#[tokio::main]
async fn main() -> anyhow::Result<()> {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let config = Config::infer().await?;
    let client = Client::try_from(config.clone())?;
    let sites = Api::<Site>::all(client.clone());
    let pages = Api::<ConfigMap>::all(client.clone());
    let retry = |_: Arc<Site>, error: &kube::Error, _: Arc<Client>| {
        tracing::warn!(%error, "cannot reconcile a Site; retrying");
        Action::requeue(Duration::from_secs(1))
    };

    let member = weir_sharding::join(config, "site-operator").await?; // sharding
    let (store, changed_sites) = member.primary(sites, watcher::Config::default())?; // sharding
    let controller = Controller::for_stream(changed_sites, store); // sharding
    let controller = controller.owns(pages, watcher::Config::default());
    member.run_controller(controller, reconcile, retry, Arc::new(client)).await?; // sharding
    Ok(())
}
