//! Finds the other processes behind the same Service, and starts their mirrors, so that their clients can move here.
//!
//! The names come from `/status`, which is plain HTTP without authentication. So they are only a hint: they pass the
//! same rules as a request, and no failure here keeps the process from becoming ready.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use rand::seq::SliceRandom;
use serde::Deserialize;
use tokio::time::timeout;
use tracing::{info, warn};
use weir_core::mirror::Representation;
use weir_core::{GroupResource, GroupVersionResource, MirrorId};
use weir_daemon::readiness::Readiness;
use weir_peer::members::{NodeAddress, Resolve, SystemResolver};
use weir_proxy::Mirrors;
use weir_routing::install::is_label;
use weir_shard_node::MirrorPhase;

use crate::admin_client;
use crate::report::status::Mirror;

const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// How long readiness waits for the mirrors. They go on loading after it.
const LOAD_TIMEOUT: Duration = Duration::from_secs(120);
/// The siblings that are asked, chosen at random. Behind one Service they hold much the same mirrors.
const MAX_SIBLINGS: usize = 16;
/// The mirrors that are started, each with a connection to the apiserver. Further ones wait for a request.
const MAX_MIRRORS: usize = 1_024;

/// The part of `/status` that is needed, so that a sibling of another release can be read.
#[derive(Deserialize)]
struct SiblingStatus {
    mirrors: Vec<Mirror>,
}

/// Loads the mirrors of the processes at `name`, with a readiness check of its own.
pub(crate) async fn load_mirrors(name: &NodeAddress, mirrors: &Arc<Mirrors>, readiness: &Readiness) {
    let check = readiness.condition("mirrors of siblings loaded");
    let siblings = look_up(name).await;
    let held = join_all(siblings.iter().copied().map(mirrors_of)).await;
    let ids: BTreeSet<_> = held.into_iter().flatten().collect();
    let ids: Vec<_> = ids.into_iter().take(MAX_MIRRORS).collect();
    info!(siblings = siblings.len(), mirrors = ids.len(), "loading the mirrors of siblings");
    if timeout(LOAD_TIMEOUT, mirrors.load_on_demand(&ids)).await.is_err() {
        warn!(
            "timed out loading the mirrors of siblings; their reads are passed through until they have loaded"
        );
    }
    check.complete();
}

/// Whether `name` resolves to `peer` now: the address of a pod that has gone may be another pod's. It blocks.
pub(crate) fn includes(name: &NodeAddress, peer: IpAddr) -> bool {
    let siblings = name.as_str().to_socket_addrs();
    siblings.is_ok_and(|mut siblings| siblings.any(|sibling| sibling.ip().to_canonical() == peer))
}

/// A headless Service without ready pods has no DNS record, so a failure is the usual case at the first start.
async fn look_up(name: &NodeAddress) -> Vec<SocketAddr> {
    let found = timeout(LOOKUP_TIMEOUT, SystemResolver.resolve(name)).await;
    let mut addresses = found.unwrap_or_else(|elapsed| Err(elapsed.into())).unwrap_or_else(|error| {
        info!(%name, %error, "found no sibling");
        Vec::new()
    });
    addresses.shuffle(&mut rand::rng());
    addresses.truncate(MAX_SIBLINGS);
    addresses
}

async fn mirrors_of(sibling: SocketAddr) -> Vec<MirrorId> {
    match admin_client::fetch::<SiblingStatus>(&sibling.into(), "/status").await {
        Ok(status) => status.mirrors.iter().filter_map(mirror_id).collect(),
        Err(error) => {
            warn!(%error, "cannot read a sibling's mirrors; they start on demand");
            Vec::new()
        }
    }
}

/// `None` if the sibling does not hold the mirror, or if no request could name it.
fn mirror_id(mirror: &Mirror) -> Option<MirrorId> {
    let (name, version) = (mirror.resource.as_str(), mirror.version.as_str());
    if mirror.state.as_str() == MirrorPhase::Refused.label()
        || !name.split('.').chain([version]).all(is_label)
    {
        return None;
    }
    let GroupResource { group, resource } = GroupResource::parse(name);
    let resource = GroupVersionResource::new(&group, version, &resource);
    Some(match mirror.encoding.as_str() {
        "json" => resource.mirrored_as(Representation::JSON),
        "protobuf" => resource.mirrored_as(Representation::PROTOBUF),
        "json-metadata" => resource.mirrored_as(Representation::JSON_METADATA),
        "protobuf-metadata" => resource.mirrored_as(Representation::PROTOBUF_METADATA),
        "table" => MirrorId::table(&resource),
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use weir_shard_node::MirrorStatus;

    use super::*;

    fn parse([resource, version, encoding, state]: [&str; 4]) -> Option<MirrorId> {
        let mirror = json!({"resource": resource, "version": version, "encoding": encoding, "state": state});
        mirror_id(&serde_json::from_value(mirror).unwrap())
    }

    #[test]
    fn only_an_address_of_the_name_is_a_sibling() {
        let name = "localhost:9090".parse().unwrap();
        assert!(includes(&name, [127, 0, 0, 1].into()));
        assert!(!includes(&name, [192, 0, 2, 1].into()));
    }

    #[test]
    fn every_kind_of_mirror_is_read_as_it_is_reported() {
        let slices = GroupVersionResource::new("discovery.k8s.io", "v1", "endpointslices");
        let ids =
            [Representation::PROTOBUF, Representation::JSON_METADATA, Representation::PROTOBUF_METADATA]
                .map(|encoding| slices.clone().mirrored_as(encoding));
        for id in ids.into_iter().chain([MirrorId::table(&slices), MirrorId::json("", "v1", "pods")]) {
            let status = MirrorStatus {
                id,
                phase: MirrorPhase::Ready,
                objects: None,
                bytes: None,
                since_contact: None,
            };
            let resource = status.resource();
            let reported = [resource.as_str(), status.version(), status.encoding(), status.phase.label()];
            assert_eq!(parse(reported).as_ref(), Some(&status.id));
        }
    }

    #[test]
    fn refused_mirrors_unknown_encodings_and_invalid_names_are_left_out() {
        for mirror in [
            ["pods", "v1", "json", "refused"],
            ["pods", "v1", "cbor", "ready"],
            ["pods/../secrets", "v1", "json", "ready"],
            ["pods", "v1/secrets?", "json", "ready"],
            ["secrets.", "v1", "json", "ready"],
            ["", "v1", "json", "ready"],
        ] {
            assert_eq!(parse(mirror), None, "{mirror:?}");
        }
    }
}
