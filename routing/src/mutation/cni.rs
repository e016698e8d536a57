//! Recognizes a network plugin by its write access to the node's CNI directories.

use serde_json::Value;

use super::containers;
use crate::items;

/// The places of CNI configuration and binaries, without a leading `/var`. `*` is any one segment.
const DIRECTORIES: [&str; 12] = [
    "etc/cni",
    "opt/cni",
    "usr/lib/cni",
    "usr/libexec/cni",
    // OpenShift
    "etc/kubernetes/cni",
    "lib/cni",
    "run/multus",
    // GKE
    "home/kubernetes/bin",
    // k3s and RKE2
    "lib/rancher/*/agent/etc/cni",
    "lib/rancher/*/data/*/bin",
    // MicroK8s
    "snap/microk8s/*/args/cni-network",
    "snap/microk8s/*/opt/cni",
];

/// Whether a container mounts a CNI directory, a part of one or a parent of one for writing.
pub(super) fn is_writable(spec: &Value) -> bool {
    let volumes = items(&spec["volumes"]);
    let mounts = containers(spec).flat_map(|container| items(&container["volumeMounts"]));
    mounts.filter(|mount| mount["readOnly"] != true).any(|mount| {
        let volume = volumes.iter().find(|volume| volume["name"] == mount["name"]);
        volume.and_then(|volume| volume["hostPath"]["path"].as_str()).is_some_and(|path| exposes(path, mount))
    })
}

fn exposes(host_path: &str, mount: &Value) -> bool {
    let field = |name: &str| mount[name].as_str().unwrap_or_default();
    let path = format!("{host_path}/{}/{}", field("subPath"), field("subPathExpr"));
    let path: Vec<&str> = path.split('/').filter(|segment| !["", "."].contains(segment)).collect();
    // `/var/run` is a link to `/run`, and on CoreOS `/opt` is one to `/var/opt`.
    let path = path.strip_prefix(&["var"]).unwrap_or(&path);
    if path.first() == Some(&"log") {
        return false;
    }
    let overlaps = |directory: &str| {
        directory.split('/').zip(path).all(|(known, own)| known == "*" || known == *own || own.contains("$("))
    };
    // The directories are configurable. A moved one mostly keeps its name, at least within the container.
    let mut names = path.iter().copied().chain(field("mountPath").split('/'));
    DIRECTORIES.into_iter().any(overlaps)
        || names.any(|name| name == "net.d" || name.split(['-', '_', '.']).any(|word| word == "cni"))
}
