//! The change that routes a pod, as a pure function of its JSON.
//!
//! It first takes back its own earlier change and then decides anew. So it is idempotent, it replaces the stale
//! values of a restored pod, and it gives up a pod to which a later webhook has added a container that would break.

mod cni;
mod proxy_variables;
#[cfg(test)]
mod tests;
mod volumes;

use serde_json::{Value, json};

use super::install::{Install, PORT};
use super::{API_NAME, CA_BUNDLE, LABEL, Mode, NOT_ROUTED, OFF, ROUTED, items};

/// The reason for a pod that has no use for the API. It gets no warning.
pub const NO_TOKEN: &str = "it mounts no service account token with the cluster's CA";

const HOST_VARIABLE: &str = "KUBERNETES_SERVICE_HOST";
const PORT_VARIABLE: &str = "KUBERNETES_SERVICE_PORT";
/// Ephemeral containers are added to a running pod. They keep the kubelet's variables, and so call the apiserver.
const CONTAINER_LISTS: [&str; 2] = ["initContainers", "containers"];
/// The apiserver rejects an object whose annotations are larger in total.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// The inputs of the mutation other than the pod.
#[derive(Clone, Copy, Debug)]
pub struct Context<'a> {
    /// The install, or the reason why no pod can be routed now.
    pub install: Result<&'a Install, &'a str>,
    /// Whether the Service of `preferred` pods has its fallback.
    pub has_fallback: bool,
    /// The namespace of the pod.
    pub namespace: &'a str,
    /// The mode in the label of that namespace.
    pub namespace_mode: Option<Mode>,
    /// Whether ServiceAccount admission has yet to add the token.
    pub is_manifest: bool,
}

/// The result of [`route`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The pod is routed in this mode.
    Routed(Mode),
    /// The pod would break, for this reason.
    LeftAlone(String),
    /// The pod has the label `off`.
    Off,
    /// Neither the pod nor its namespace asks for routing. The pod is unchanged.
    Unlabelled,
    /// A field has an unexpected type. The pod is unchanged.
    NotUnderstood,
}

impl Outcome {
    /// The message for the pod's creator, if one is due.
    pub fn warning(&self) -> Option<String> {
        match self {
            Self::LeftAlone(reason) if reason != NO_TOKEN => Some(format!("not routed to weir: {reason}")),
            Self::NotUnderstood => Some("not routed to weir: a field has an unexpected type".to_owned()),
            _ => None,
        }
    }
}

/// Routes a pod or a pod template, if its label or its namespace asks for that and it would not break.
pub fn route(pod: &mut Value, context: &Context<'_>) -> Outcome {
    if !is_understood(pod) {
        return Outcome::NotUnderstood;
    }
    let label = pod["metadata"]["labels"][LABEL].as_str().map(str::to_owned);
    let mode = label.as_deref().map_or(context.namespace_mode, Mode::parse);
    if label.is_none() && mode.is_none() {
        return Outcome::Unlabelled;
    }
    take_back(pod);
    if label.as_deref() == Some(OFF) {
        return Outcome::Off;
    }
    let Some(mode) = mode else {
        return leave_alone(pod, format!("its label {LABEL} is none of preferred, required and off"));
    };
    match routed(pod.clone(), mode, context) {
        Ok(routed) => {
            *pod = routed;
            Outcome::Routed(mode)
        }
        Err(reason) => leave_alone(pod, reason),
    }
}

/// The routed pod, or the reason to leave it alone.
fn routed(mut pod: Value, mode: Mode, context: &Context<'_>) -> Result<Value, String> {
    let install = context.install?;
    check_placement(&pod, context.namespace, install)?;
    check_own_choice(&pod["spec"])?;
    volumes::replace_ca(&mut pod["spec"], context.is_manifest)?;
    for container in containers_mut(&mut pod["spec"]) {
        proxy_variables::exempt_api_name(container)?;
        // First, so that `$(KUBERNETES_SERVICE_HOST)` in a later variable has the same value.
        prepend(&mut container["env"], own_variables());
    }
    if mode == Mode::Preferred && !context.has_fallback {
        return Err("weir has not been able to create its fallback EndpointSlice".to_owned());
    }
    let alias = |ip| json!({"ip": ip, "hostnames": install.settings.host_names()});
    prepend(&mut pod["spec"]["hostAliases"], install.addresses(mode).into_iter().map(alias));
    if !annotate(&mut pod, CA_BUNDLE, &install.ca_bundle) || !annotate(&mut pod, ROUTED, mode.as_str()) {
        return Err("its annotations leave no room for the CA bundle".to_owned());
    }
    Ok(pod)
}

fn leave_alone(pod: &mut Value, reason: String) -> Outcome {
    annotate(pod, NOT_ROUTED, &reason);
    Outcome::LeftAlone(reason)
}

/// Checks the types of all that is changed, since indexing a value of another type for writing would panic.
fn is_understood(pod: &Value) -> bool {
    let is_map = |value: &Value| value.is_null() || value.is_object();
    let is_list =
        |value: &Value| value.is_null() || (value.is_array() && items(value).iter().all(Value::is_object));
    let metadata = &pod["metadata"];
    let spec = &pod["spec"];
    let label = &metadata["labels"][LABEL];
    [metadata, &metadata["labels"], &metadata["annotations"]].into_iter().all(is_map)
        && (label.is_null() || label.is_string())
        && !items(&spec["containers"]).is_empty()
        && CONTAINER_LISTS.iter().chain(&["volumes", "hostAliases"]).all(|list| is_list(&spec[list]))
        && containers(spec).all(|one| is_list(&one["env"]) && is_list(&one["volumeMounts"]))
}

fn check_placement(pod: &Value, namespace: &str, install: &Install) -> Result<(), &'static str> {
    let has_own_label = pod["metadata"]["labels"][LABEL].is_string();
    if !pod["metadata"]["annotations"]["kubernetes.io/config.mirror"].is_null() {
        return Err("it is the mirror of a static pod");
    }
    if namespace == install.settings.service.namespace {
        return Err("it is in weir's own namespace");
    }
    // Network plugins copy the variable into a kubeconfig on the node, where the alias does not exist.
    if !has_own_label && namespace == "kube-system" {
        return Err("it is in kube-system and does not have the label itself");
    }
    if !has_own_label && pod["spec"]["hostNetwork"] == true {
        return Err("it uses hostNetwork and does not have the label itself");
    }
    if !has_own_label && cni::is_writable(&pod["spec"]) {
        return Err("it can write to the node's CNI directories and does not have the label itself");
    }
    if runs_windows(&pod["spec"]) { Err("it runs on Windows") } else { Ok(()) }
}

fn runs_windows(spec: &Value) -> bool {
    const OS_LABELS: [&str; 2] = ["kubernetes.io/os", "beta.kubernetes.io/os"];
    let affinity = &spec["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    let selects_windows = |expression: &Value| {
        OS_LABELS.iter().any(|label| expression["key"] == *label)
            && expression["operator"] == "In"
            && items(&expression["values"]) == ["windows"]
    };
    let terms = items(&affinity["nodeSelectorTerms"]);
    spec["os"]["name"] == "windows"
        || OS_LABELS.iter().any(|label| spec["nodeSelector"][label] == "windows")
        || terms.iter().flat_map(|term| items(&term["matchExpressions"])).any(selects_windows)
}

/// Fails if the pod's owner has decided where it finds the API.
fn check_own_choice(spec: &Value) -> Result<(), String> {
    for container in containers(spec) {
        let is_set = |name: &&str| items(&container["env"]).iter().any(|variable| variable["name"] == *name);
        if let Some(variable) = [HOST_VARIABLE, PORT_VARIABLE].into_iter().find(is_set) {
            return Err(format!("its container {} sets {variable}", name_of(container)));
        }
    }
    let mut names = items(&spec["hostAliases"]).iter().flat_map(|alias| items(&alias["hostnames"]));
    if names.any(is_api_name) { Err(format!("it has its own alias for {API_NAME}")) } else { Ok(()) }
}

/// Removes an earlier change, except for the harmless entry in `NO_PROXY`.
fn take_back(pod: &mut Value) {
    // `kubectl debug --copy-to` drops the annotations of a pod, but not the volume that refers to them.
    let was_routed =
        volumes::restore_ca(&mut pod["spec"]) || !pod["metadata"]["annotations"][ROUTED].is_null();
    if let Some(Value::Object(annotations)) = pod.pointer_mut("/metadata/annotations") {
        annotations.retain(|key, _| ![CA_BUNDLE, ROUTED, NOT_ROUTED].contains(&key.as_str()));
    }
    if !was_routed {
        return;
    }
    let spec = &mut pod["spec"];
    remove(spec, "hostAliases", |alias| {
        let names = items(&alias["hostnames"]);
        names.len() == 2 && names.iter().all(is_api_name)
    });
    let own = own_variables();
    for container in containers_mut(spec) {
        remove(container, "env", |variable| own.contains(variable));
    }
}

fn own_variables() -> [Value; 2] {
    [
        json!({"name": HOST_VARIABLE, "value": API_NAME}),
        json!({"name": PORT_VARIABLE, "value": PORT.to_string()}),
    ]
}

/// Whether a host name is [`API_NAME`], with any cluster domain or none.
fn is_api_name(name: &Value) -> bool {
    let domain = name.as_str().and_then(|name| name.strip_prefix(API_NAME));
    domain.is_some_and(|domain| domain.is_empty() || domain.starts_with('.'))
}

/// Adds an annotation. Returns false, and adds none, if the apiserver would then reject the pod.
fn annotate(pod: &mut Value, key: &str, value: &str) -> bool {
    let present = pod["metadata"]["annotations"].as_object().into_iter().flatten();
    let used: usize = present.map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    let fits = used + key.len() + value.len() <= MAX_ANNOTATION_BYTES;
    if fits {
        pod["metadata"]["annotations"][key] = value.into();
    }
    fits
}

fn containers(spec: &Value) -> impl Iterator<Item = &Value> {
    CONTAINER_LISTS.into_iter().flat_map(move |list| items(&spec[list]))
}

fn containers_mut(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    let fields = spec.as_object_mut().into_iter().flatten();
    let lists = fields.filter(|(key, _)| CONTAINER_LISTS.contains(&key.as_str()));
    lists.filter_map(|(_, list)| list.as_array_mut()).flatten()
}

/// The name of a container or volume, for a message. It is not validated before admission, and a warning must be
/// short and free of control characters.
fn name_of(item: &Value) -> String {
    item["name"].as_str().unwrap_or_default().escape_default().take(63).collect()
}

fn prepend(list: &mut Value, first: impl IntoIterator<Item = Value>) {
    *list = first.into_iter().chain(items(list).iter().cloned()).collect();
}

/// Removes elements from the list in a field, and the field with its last element.
fn remove(parent: &mut Value, field: &str, is_removed: impl Fn(&Value) -> bool) {
    let Some(parent) = parent.as_object_mut() else { return };
    let Some(Value::Array(list)) = parent.get_mut(field) else { return };
    let before = list.len();
    list.retain(|element| !is_removed(element));
    if list.is_empty() && before > 0 {
        parent.remove(field);
    }
}
