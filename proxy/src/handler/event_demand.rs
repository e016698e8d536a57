//! Decides whether a read of Events starts their mirror, and sends the counts that [`LoadCost`] asks for.
//!
//! Only the frequency of reads is counted before authorization, so that a read costs no review while no mirror is likely. A
//! namespace is counted with its reader's credentials, because a proxy of shard nodes need not have the permission itself.

use std::collections::HashMap;
use std::sync::Arc;

use http::header::USER_AGENT;
use http::request::Parts;
use http_body_util::{BodyExt, Limited};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout};
use weir_core::mirror::{Format, Representation};
use weir_core::{GroupVersionResource, MirrorId, RequestTarget};
use weir_proto::limits::MAX_OBJECT_BYTES;
use weir_reads::rules::{Counted, Demand, EventRead, LoadCost, LoadStep, OPEN_WATCHES, SUSTAINED_READS};

use super::{Proxy, RequestContext};
use crate::mirror::upstream_count::{FirstPage, count_all};
use crate::passthrough::Passthrough;

/// The only version of Events. Anyone can name others, so they get no entry.
const VERSION: &str = "v1";

/// The demand for each mirror of Events that has not started. Events have two groups and a few encodings.
#[derive(Debug, Default)]
pub(super) struct EventDemand(Mutex<HashMap<MirrorId, MirrorDemand>>);

#[derive(Debug, Default)]
struct MirrorDemand {
    cost: Arc<Mutex<LoadCost>>,
    /// Each open watch holds a clone.
    watches: Arc<()>,
}

impl EventDemand {
    fn with<T>(&self, id: &MirrorId, read: impl FnOnce(&MirrorDemand) -> T) -> T {
        read(self.0.lock().entry(id.clone()).or_default())
    }

    fn has_many_watches(&self, id: &MirrorId) -> bool {
        self.with(id, |demand| Arc::strong_count(&demand.watches) > OPEN_WATCHES)
    }
}

impl Proxy {
    /// Records a read that has not been authorized yet, and returns whether it may start the mirror.
    pub(super) fn has_sustained_demand(&self, context: RequestContext<'_>, id: &MirrorId) -> bool {
        if &*id.resource.version != VERSION {
            return false;
        }
        if context.request.is_watch() {
            context.guard.count_in(self.event_demand.with(id, |demand| demand.watches.clone()));
            if self.event_demand.has_many_watches(id) {
                return true;
            }
        }
        let user_agent = context.parts.headers.get(USER_AGENT).map_or_default(http::HeaderValue::as_bytes);
        Demand::of_events(context.request, user_agent)
            .is_some_and(|demand| self.mirrors.record_demand(id, demand, context.member()))
    }

    /// Records an authorized read for which the demand is sustained, and returns whether it starts the mirror.
    pub(super) fn has_paid_for_mirror(&self, context: RequestContext<'_>, id: &MirrorId) -> bool {
        if context.request.is_watch() && self.event_demand.has_many_watches(id) {
            return true;
        }
        let Some(read) = EventRead::of(context.request) else { return false };
        let cost = self.event_demand.with(id, |demand| demand.cost.clone());
        let step = cost.lock().record(read, Instant::now());
        if let LoadStep::Count(counted) = step {
            self.spawn_count(context, counted, cost);
        }
        step == LoadStep::Start
    }

    fn spawn_count(&self, context: RequestContext<'_>, counted: Counted, cost: Arc<Mutex<LoadCost>>) {
        let passthrough = self.passthrough.clone();
        let client = context.parts.clone();
        let resource = context.request.resource.clone();
        let namespace = context.request.info.namespace.clone();
        let count = async move {
            match counted {
                Counted::Namespace(_) => count_namespace(&passthrough, &client, &resource, &namespace).await,
                Counted::All => count_all(passthrough.upstream(), &resource).await,
            }
        };
        self.passthrough.lifecycle().spawn_until_shutdown("count of Events", async move {
            let events = timeout(SUSTAINED_READS.period, Box::pin(count)).await.ok().flatten();
            cost.lock().on_counted(counted, events, Instant::now());
        });
    }
}

/// `None` if the count fails. A namespace for which upstream gives no number is taken to be large.
async fn count_namespace(
    passthrough: &Passthrough,
    client: &Parts,
    resource: &GroupVersionResource,
    namespace: &str,
) -> Option<usize> {
    let namespace = Some(namespace).filter(|namespace| !namespace.is_empty());
    let path = RequestTarget::collection(resource, namespace).with_param("limit", 1).to_string();
    let accept = Representation::Metadata(Format::Json).accept_list();
    let response = passthrough.get_as_client(client, &path, &accept).await.ok()?;
    if !response.status().is_success() {
        return None;
    }
    let body = Limited::new(response.into_body(), MAX_OBJECT_BYTES).collect().await.ok()?.to_bytes();
    Some(serde_json::from_slice::<FirstPage>(&body).ok()?.objects().unwrap_or(usize::MAX))
}
