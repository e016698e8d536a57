//! Object bodies for a fill, derived from their index. Pods look as they do after a controller, the scheduler
//! and a kubelet have handled them, because server cost depends on many small fields (labels, managed fields,
//! conditions) rather than on one long string.
//!
//! The objects must survive a controller manager, and must not disturb the cluster's own workloads.

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{RngExt as _, SeedableRng as _, distr::Alphanumeric};
use serde_json::{Value, json};
use weir_core::ObjectKey;

use super::{FillSettings, node};
use crate::collection::{DUE_ANNOTATION, MANAGED_BY, MANAGER, NUMBER_ANNOTATION, ResourceKind, TIERS};

/// An object's create body, and its status patch if it needs one.
pub(crate) struct ObjectBodies {
    pub(crate) object: Bytes,
    pub(crate) status: Option<Bytes>,
}

/// The name of the pods' service account.
pub(super) const SERVICE_ACCOUNT: &str = "default";

/// The timestamp used in all objects.
const TIME: &str = "2026-01-01T00:00:00Z";

/// Pods per application.
const REPLICAS: usize = 10;

/// Approximate size of one environment variable of a pod.
const SETTING_BYTES: usize = 90;

impl ObjectBodies {
    pub(crate) fn new(settings: FillSettings, key: &ObjectKey, number: usize) -> Self {
        Self::edited(settings, key, number, |_| {})
    }

    /// Like [`Self::new`], with a change to the object before it is padded.
    pub(crate) fn edited(
        settings: FillSettings,
        key: &ObjectKey,
        number: usize,
        edit: impl FnOnce(&mut Value),
    ) -> Self {
        let (mut object, status) = match settings.kind {
            ResourceKind::Pods => (pod(settings, number), Some(pod_status(number))),
            ResourceKind::ConfigMaps => (json!({"kind": "ConfigMap"}), None),
            ResourceKind::Secrets => (json!({"kind": "Secret", "type": "Opaque"}), None),
            ResourceKind::Services => (service(number), None),
            ResourceKind::Nodes => (inert_node(), None),
            ResourceKind::Leases => (lease(number), None),
            ResourceKind::CsiDrivers => (json!({"kind": "CSIDriver", "spec": {}}), None),
            ResourceKind::RuntimeClasses => (json!({"kind": "RuntimeClass", "handler": "runc"}), None),
        };
        object["apiVersion"] = settings.kind.api_version().into();
        let metadata = &mut object["metadata"];
        metadata["name"] = key.name().into();
        if !key.namespace().is_empty() {
            metadata["namespace"] = key.namespace().into();
        }
        metadata["labels"][MANAGED_BY] = MANAGER.into();
        metadata["labels"]["tier"] = format!("tier-{:03}", number % TIERS).into();
        // Placeholders for the annotations that writes set, so that writes barely change the size.
        metadata["annotations"][DUE_ANNOTATION] = "0".repeat(19).into();
        metadata["annotations"][NUMBER_ANNOTATION] = "0".into();
        edit(&mut object);
        let missing = settings.size.saturating_sub(length(&object) + status.as_ref().map_or(0, length));
        pad(&mut object, settings.kind, missing, SmallRng::seed_from_u64(number as u64));
        let bytes = |value: Value| Bytes::from(value.to_string());
        Self { object: bytes(object), status: status.map(bytes) }
    }
}

/// A namespace.
pub(super) fn namespace(name: &str) -> Bytes {
    bare("Namespace", name)
}

/// The service account of the pods.
pub(super) fn service_account() -> Bytes {
    bare("ServiceAccount", SERVICE_ACCOUNT)
}

fn bare(kind: &str, name: &str) -> Bytes {
    let metadata = json!({"name": name, "labels": {MANAGED_BY: MANAGER}});
    json!({"kind": kind, "apiVersion": "v1", "metadata": metadata}).to_string().into()
}

fn length(value: &Value) -> usize {
    value.to_string().len()
}

/// Pads an object by about `missing` bytes, in the field that usually dominates its kind's size.
fn pad(object: &mut Value, kind: ResourceKind, missing: usize, random: SmallRng) {
    match kind {
        ResourceKind::Pods => {
            let setting = |number: usize| {
                let value =
                    format!("https://service-{number:03}.example.com:8443/path/{:016x}", number * 977);
                json!({"name": format!("SETTING_{number:04}"), "value": value})
            };
            let settings: Vec<_> = (0..missing / SETTING_BYTES).map(setting).collect();
            object["spec"]["containers"][0]["env"] = settings.into();
        }
        // Already base64: it is valid as long as its length is a multiple of four.
        ResourceKind::Secrets => {
            let text: String =
                random.sample_iter(Alphanumeric).take(missing / 4 * 4).map(char::from).collect();
            object["data"]["value"] = text.into();
        }
        ResourceKind::ConfigMaps => object["data"]["value"] = settings_text(missing, random).into(),
        ResourceKind::Services
        | ResourceKind::Nodes
        | ResourceKind::Leases
        | ResourceKind::CsiDrivers
        | ResourceKind::RuntimeClasses => {
            object["metadata"]["annotations"]["example.com/notes"] = settings_text(missing, random).into();
        }
    }
}

/// Text that compresses about as well as a configuration file.
fn settings_text(bytes: usize, mut random: SmallRng) -> String {
    const WORDS: [&str; 8] = ["cache", "client", "endpoint", "limit", "queue", "region", "server", "timeout"];
    let mut text = String::new();
    while text.len() < bytes {
        let key = [(); 3].map(|()| WORDS[random.random_range(0..WORDS.len())]).join(".");
        text += &format!("{key}={:x} ", random.random::<u32>());
    }
    text.truncate(bytes);
    text
}

/// A node that no pod is scheduled on. Without a capacity it does not even fit a pod that tolerates every
/// taint. It has no address and no pod range, so it gets no traffic.
fn inert_node() -> Value {
    let labels = json!({
        // These nodes never become ready. Counted as a disruption, they would stop evictions from real nodes.
        "node.kubernetes.io/exclude-disruption": "true",
        // The node controller taints only one node of a zone every 10 s, so in a real zone these nodes would delay
        // the others. It still reads this deprecated zone label, which the usual spread constraints ignore.
        "failure-domain.beta.kubernetes.io/region": MANAGER,
        "node.kubernetes.io/exclude-from-external-load-balancers": "true",
    });
    let taints = json!([{"key": "bench.weir.dev/fake", "effect": "NoSchedule"}]);
    json!({"kind": "Node", "metadata": {"labels": labels}, "spec": {"unschedulable": true, "taints": taints}})
}

fn lease(number: usize) -> Value {
    json!({"kind": "Lease", "spec": {"holderIdentity": node(number), "leaseDurationSeconds": 40}})
}

fn service(number: usize) -> Value {
    let ports = json!([{"name": "http", "port": 80, "protocol": "TCP", "targetPort": 8080}]);
    let selector = json!({"app": format!("web-{:05}", number / REPLICAS)});
    // Headless, because a small cluster has few service IPs.
    json!({"kind": "Service", "spec": {"clusterIP": "None", "ports": ports, "selector": selector}})
}

/// A pod without an owner: the garbage collector would delete it for a missing one, and an existing one would
/// manage it. It tolerates every taint for ever, because its node never becomes ready.
fn pod(settings: FillSettings, number: usize) -> Value {
    let app = number / REPLICAS;
    let hash = format!("{:09x}", app * 2_654_435_761 % 0xf_ffff_ffff);
    let metadata = json!({
        "generateName": format!("web-{app:05}-{hash}-"),
        "labels": {"app": format!("web-{app:05}"), "pod-template-hash": hash},
        "annotations": {"kubernetes.io/config.seen": TIME},
        "managedFields": managed_fields(),
    });
    json!({"kind": "Pod", "metadata": metadata, "spec": {
        "nodeName": node(number % settings.nodes.max(1)),
        "containers": [container()],
        "volumes": [{"name": "scratch", "emptyDir": {}}],
        "restartPolicy": "Always", "dnsPolicy": "ClusterFirst", "schedulerName": "default-scheduler",
        "serviceAccountName": SERVICE_ACCOUNT, "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 30, "enableServiceLinks": false, "securityContext": {},
        "tolerations": [{"operator": "Exists"}],
    }})
}

fn container() -> Value {
    json!({
        "name": "web", "image": "registry.example.com/web:1.2.3", "imagePullPolicy": "IfNotPresent",
        "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
        "resources": {"requests": {"cpu": "100m", "memory": "128Mi"}, "limits": {"memory": "256Mi"}},
        "readinessProbe": {"httpGet": {"path": "/healthz", "port": "http", "scheme": "HTTP"}, "timeoutSeconds": 1,
            "periodSeconds": 10, "successThreshold": 1, "failureThreshold": 3},
        "volumeMounts": [{"name": "scratch", "mountPath": "/scratch"}],
        "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
        "securityContext": restricted_context(),
    })
}

/// The `securityContext` with which a container meets the restricted Pod Security Standard.
pub(crate) fn restricted_context() -> Value {
    json!({
        "runAsNonRoot": true, "allowPrivilegeEscalation": false, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    })
}

/// A controller's `managedFields` entry. The server adds another for the client that creates the object.
fn managed_fields() -> Value {
    let fields = json!({
        "f:metadata": {"f:generateName": {}, "f:labels": {".": {}, "f:app": {}, "f:pod-template-hash": {}}},
        "f:spec": {"f:containers": {"k:{\"name\":\"web\"}": {".": {}, "f:env": {}, "f:image": {}, "f:imagePullPolicy": {},
            "f:name": {}, "f:ports": {".": {}}, "f:readinessProbe": {".": {}, "f:failureThreshold": {}, "f:httpGet": {}},
            "f:resources": {".": {}, "f:limits": {}, "f:requests": {}}, "f:terminationMessagePath": {}}},
            "f:dnsPolicy": {}, "f:restartPolicy": {}, "f:schedulerName": {}, "f:terminationGracePeriodSeconds": {}},
    });
    json!([{"manager": "kube-controller-manager", "operation": "Update", "apiVersion": "v1", "time": TIME,
        "fieldsType": "FieldsV1", "fieldsV1": fields}])
}

fn pod_status(number: usize) -> Value {
    let condition = |kind: &str| json!({"type": kind, "status": "True", "lastProbeTime": null, "lastTransitionTime": TIME});
    // 198.18.0.0/15 is reserved for benchmarks. Network policies would confuse a real pod's address with this pod.
    let ip = format!("198.{}.{}.{}", 18 + (number >> 16 & 1), number >> 8 & 255, number & 255);
    json!({"status": {
        "phase": "Running", "hostIP": "192.0.2.1", "podIP": ip, "podIPs": [{"ip": ip}], "startTime": TIME,
        "qosClass": "Burstable",
        "conditions": [condition("PodReadyToStartContainers"), condition("Initialized"), condition("Ready"),
            condition("ContainersReady"), condition("PodScheduled")],
        "containerStatuses": [{
            "name": "web", "ready": true, "started": true, "restartCount": 0, "image": "registry.example.com/web:1.2.3",
            "imageID": format!("registry.example.com/web@sha256:{:064x}", 7), "state": {"running": {"startedAt": TIME}},
            "lastState": {}, "containerID": format!("containerd://{number:064x}"),
        }],
    }})
}
