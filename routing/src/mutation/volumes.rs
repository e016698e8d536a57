//! Replaces the `ca.crt` beside a pod's tokens by the bundle in its annotation.
//!
//! Aliases apply to the whole pod, so one container that keeps the cluster's CA alone would fail its handshakes.

use serde_json::{Value, json};

use super::{NO_TOKEN, containers, name_of};
use crate::{CA_BUNDLE, ROOT_CA, items};

const TOKEN_DIRECTORY: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
const CA_FILE: &str = "ca.crt";
/// ServiceAccount admission mounts the first volume with this prefix, and adds one only if there is none.
const TOKEN_VOLUME_PREFIX: &str = "kube-api-access-";
const MANIFEST_VOLUME: &str = "kube-api-access-weir";

/// Gives every token volume the bundle, or fails with the reason why a container would not get it.
pub(super) fn replace_ca(spec: &mut Value, is_manifest: bool) -> Result<(), String> {
    let awaits_token = is_manifest && awaits_token(spec);
    if awaits_token && admission_volume(spec).is_none() {
        spec["volumes"] = items(&spec["volumes"]).iter().cloned().chain([token_volume()]).collect();
    }
    let mut has_token = false;
    if let Some(volume) = admission_volume(spec).filter(|_| awaits_token) {
        has_token |= check_mount(volume, TOKEN_DIRECTORY)?;
    }
    for container in containers(spec) {
        check_variables(container)?;
        for mount in items(&container["volumeMounts"]) {
            let volume = items(&spec["volumes"]).iter().find(|volume| volume["name"] == mount["name"]);
            let path = mount["mountPath"].as_str().unwrap_or_default();
            has_token |= volume.map_or(Ok(false), |volume| check_mount(volume, path))?;
        }
    }
    if !has_token {
        return Err(NO_TOKEN.to_owned());
    }
    for source in token_sources_mut(spec).filter(|source| is_root_ca(source)) {
        let field = json!({"apiVersion": "v1", "fieldPath": bundle_field()});
        let default = [json!({"path": CA_FILE})];
        let files = Some(items(&source["configMap"]["items"])).filter(|files| !files.is_empty());
        let files = with_origin(files.unwrap_or(&default), "fieldRef", &field);
        *source = json!({"downwardAPI": {"items": files}});
    }
    Ok(())
}

/// Reverts [`replace_ca`]. Returns whether there was anything to revert.
pub(super) fn restore_ca(spec: &mut Value) -> bool {
    let field = bundle_field();
    let mut is_restored = false;
    for source in token_sources_mut(spec) {
        let files = items(&source["downwardAPI"]["items"]);
        if !files.is_empty() && files.iter().all(|file| file["fieldRef"]["fieldPath"] == field) {
            let files = with_origin(files, "key", &CA_FILE.into());
            *source = json!({"configMap": {"name": ROOT_CA, "items": files}});
            is_restored = true;
        }
    }
    let is_mounted = containers(spec)
        .flat_map(|container| items(&container["volumeMounts"]))
        .any(|mount| mount["name"] == MANIFEST_VOLUME);
    if is_restored && !is_mounted {
        super::remove(spec, "volumes", |volume| volume["name"] == MANIFEST_VOLUME);
    }
    is_restored
}

/// Returns whether a mounted volume has a token and a CA that can be replaced. Fails if its container would break.
fn check_mount(volume: &Value, path: &str) -> Result<bool, String> {
    let sources = items(&volume["projected"]["sources"]);
    let has_root_ca = is_root_ca(volume) || sources.iter().any(is_root_ca);
    if has_root_ca && has_token(volume) {
        return Ok(true);
    }
    if has_root_ca {
        return Err(format!("its volume {} has {ROOT_CA} apart from a token", name_of(volume)));
    }
    // A token with an audience is for another server, and so is the CA beside it.
    let is_api_token = |source: &Value| {
        let token = &source["serviceAccountToken"];
        token.is_object() && token["audience"].as_str().is_none_or(str::is_empty)
    };
    if is_in_cluster_path(path) || (sources.iter().any(is_api_token) && sources.iter().any(may_hold_ca)) {
        let origin =
            if sources.iter().any(is_trust_bundle) { ", which has a ClusterTrustBundle" } else { "" };
        return Err(format!("weir cannot replace the {CA_FILE} of its volume {}{origin}", name_of(volume)));
    }
    Ok(false)
}

fn check_variables(container: &Value) -> Result<(), String> {
    let single = items(&container["env"]).iter().map(|variable| &variable["valueFrom"]["configMapKeyRef"]);
    let whole = items(&container["envFrom"]).iter().map(|source| &source["configMapRef"]);
    if single.chain(whole).any(|reference| reference["name"] == ROOT_CA) {
        return Err(format!("its container {} reads {ROOT_CA} from a variable", name_of(container)));
    }
    Ok(())
}

/// Whether a mount at `path` decides the CA of the in-cluster configuration. `/var/run` is a link to `/run`.
fn is_in_cluster_path(path: &str) -> bool {
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let segments = segments.strip_prefix(&["var"]).unwrap_or(&segments);
    segments.strip_suffix(&[CA_FILE]).unwrap_or(segments)
        == ["run", "secrets", "kubernetes.io", "serviceaccount"]
}

fn may_hold_ca(source: &Value) -> bool {
    let is_ca = |file: &Value| file["path"] == CA_FILE;
    let mut files = ["configMap", "secret", "downwardAPI"].into_iter().filter_map(|kind| source.get(kind));
    is_trust_bundle(source)
        || files.any(|files| items(&files["items"]).is_empty() || items(&files["items"]).iter().any(is_ca))
}

/// With the feature gate `KubeAPIServerWorkloadsTrust`, ServiceAccount admission gives every pod such a source.
fn is_trust_bundle(source: &Value) -> bool {
    source["clusterTrustBundle"].is_object()
}

/// Whether a volume, or a source of a projected one, is the cluster's bundle.
fn is_root_ca(source: &Value) -> bool {
    source["configMap"]["name"] == ROOT_CA
}

fn has_token(volume: &Value) -> bool {
    items(&volume["projected"]["sources"]).iter().any(|source| source["serviceAccountToken"].is_object())
}

/// The sources of all volumes with a token, mounted or not: an ephemeral container can mount one later.
fn token_sources_mut(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let volumes = spec.get_mut("volumes").and_then(Value::as_array_mut).into_iter().flatten();
    let volumes = volumes.filter(|volume| has_token(volume));
    volumes.filter_map(|volume| volume.pointer_mut("/projected/sources")?.as_array_mut()).flatten()
}

/// The same paths and modes, with the content from another origin.
fn with_origin(files: &[Value], key: &str, origin: &Value) -> Vec<Value> {
    let convert = |file: &Value| {
        let mut converted = json!({"path": file["path"], key: origin});
        if let Some(mode) = file.get("mode") {
            converted["mode"] = mode.clone();
        }
        converted
    };
    files.iter().map(convert).collect()
}

fn bundle_field() -> String {
    format!("metadata.annotations['{CA_BUNDLE}']")
}

/// Whether ServiceAccount admission may mount a token in one of the containers.
fn awaits_token(spec: &Value) -> bool {
    let has_mount = |container: &Value| {
        items(&container["volumeMounts"]).iter().any(|mount| mount["mountPath"] == TOKEN_DIRECTORY)
    };
    spec["automountServiceAccountToken"] != false && !containers(spec).all(has_mount)
}

fn admission_volume(spec: &Value) -> Option<&Value> {
    let has_prefix = |name: &str| name.starts_with(TOKEN_VOLUME_PREFIX);
    items(&spec["volumes"]).iter().find(|volume| volume["name"].as_str().is_some_and(has_prefix))
}

/// The volume that ServiceAccount admission would add. The apiserver extends a token only if it has this lifetime.
fn token_volume() -> Value {
    let namespace =
        json!({"path": "namespace", "fieldRef": {"apiVersion": "v1", "fieldPath": "metadata.namespace"}});
    json!({"name": MANIFEST_VOLUME, "projected": {"defaultMode": 0o644, "sources": [
        {"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}},
        {"configMap": {"name": ROOT_CA, "items": [{"key": CA_FILE, "path": CA_FILE}]}},
        {"downwardAPI": {"items": [namespace]}},
    ]}})
}
