//! Answers an AdmissionReview with the JSON patch that routes its pod. No pod is ever denied.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Deserialize;
use serde_json::{Value, json};

use super::Mode;
use super::mutation::{self, Context};
use super::refresh::State;

const API_VERSION: &str = "admission.k8s.io/v1";
const KIND: &str = "AdmissionReview";

#[derive(Debug, thiserror::Error)]
pub(super) enum ReviewError {
    #[error("the body is not an {KIND}: {0}")]
    Malformed(#[from] serde_json::Error),
    #[error("the body is not an {KIND} of {API_VERSION} with a request.uid")]
    Unsupported,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Review {
    api_version: String,
    kind: String,
    request: ReviewRequest,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ReviewRequest {
    uid: String,
    kind: Value,
    sub_resource: String,
    operation: String,
    namespace: String,
    object: Value,
}

/// The response to a review. `namespace_mode` is the label of the pod's namespace, which the webhook's path tells.
pub(super) fn review(body: &[u8], namespace_mode: Option<Mode>, state: &State) -> Result<Value, ReviewError> {
    let Review { api_version, kind, request } = serde_json::from_slice(body)?;
    if api_version != API_VERSION || kind != KIND || request.uid.is_empty() {
        return Err(ReviewError::Unsupported);
    }
    let mut response = json!({"uid": request.uid, "allowed": true});
    let is_pod = request.kind["kind"] == "Pod" && request.kind["group"].as_str().is_none_or(str::is_empty);
    if is_pod && request.operation == "CREATE" && request.sub_resource.is_empty() {
        let context = Context {
            install: state.install.as_ref().map_err(String::as_str),
            has_fallback: state.has_fallback,
            namespace: &request.namespace,
            namespace_mode,
            is_manifest: false,
        };
        let mut pod = request.object.clone();
        if let Some(warning) = mutation::route(&mut pod, &context).warning() {
            response["warnings"] = json!([warning]);
        }
        let mut patch = Vec::new();
        diff("", &request.object, &pod, &mut patch);
        if !patch.is_empty() {
            response["patchType"] = "JSONPatch".into();
            response["patch"] = STANDARD.encode(Value::from(patch).to_string()).into();
        }
    }
    Ok(json!({"apiVersion": API_VERSION, "kind": KIND, "response": response}))
}

/// Appends the operations of RFC 6902 that turn `old` into `new`. A list whose length changes is replaced.
fn diff(path: &str, old: &Value, new: &Value, patch: &mut Vec<Value>) {
    let child = |key: &str| format!("{path}/{}", key.replace('~', "~0").replace('/', "~1"));
    match (old, new) {
        _ if old == new => {}
        (Value::Object(old), Value::Object(new)) => {
            let removed = old.keys().filter(|key| !new.contains_key(*key));
            patch.extend(removed.map(|key| json!({"op": "remove", "path": child(key)})));
            for (key, value) in new {
                match old.get(key) {
                    Some(old) => diff(&child(key), old, value, patch),
                    None => patch.push(json!({"op": "add", "path": child(key), "value": value})),
                }
            }
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            for (index, (old, new)) in old.iter().zip(new).enumerate() {
                diff(&format!("{path}/{index}"), old, new, patch);
            }
        }
        _ => patch.push(json!({"op": "replace", "path": path, "value": new})),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::install::tests::install;

    fn respond(request: &Value) -> Value {
        let body = json!({"apiVersion": API_VERSION, "kind": KIND, "request": request}).to_string();
        let state = State { install: Ok(install()), has_fallback: true };
        review(body.as_bytes(), Some(Mode::Required), &state).unwrap()["response"].clone()
    }

    #[test]
    fn a_patch_names_only_what_has_changed() {
        let old =
            json!({"a/b": 1, "c~": 1, "same": [1], "list": [{"x": 1}, {"x": 1}], "grows": [1], "null": null});
        let new = json!({"c~": 2, "new": 1, "same": [1], "list": [{"x": 1}, {"x": 2}], "grows": [0, 1], "null": {}});
        let mut patch = Vec::new();
        diff("", &old, &new, &mut patch);
        let expected = json!([
            {"op": "remove", "path": "/a~1b"},
            {"op": "replace", "path": "/c~0", "value": 2},
            {"op": "replace", "path": "/grows", "value": [0, 1]},
            {"op": "replace", "path": "/list/1/x", "value": 2},
            {"op": "add", "path": "/new", "value": 1},
            {"op": "replace", "path": "/null", "value": {}},
        ]);
        assert_eq!(Value::from(patch), expected);
    }

    #[test]
    fn only_the_creation_of_a_pod_is_patched_and_everything_is_allowed() {
        let request = json!({
            "uid": "u", "kind": {"group": "", "kind": "Pod"}, "operation": "CREATE", "namespace": "weir",
            "object": {"spec": {"containers": [{}]}},
        });
        let response = respond(&request);
        assert_eq!(response["warnings"], json!(["not routed to weir: it is in weir's own namespace"]));
        assert!(response["allowed"] == true && response["patchType"] == "JSONPatch");
        for (field, value) in [
            ("operation", json!("UPDATE")),
            ("subResource", json!("ephemeralcontainers")),
            ("kind", json!({"group": "example.com", "kind": "Pod"})),
            ("object", json!({"spec": 7})),
            ("object", Value::Null),
        ] {
            let mut other = request.clone();
            other[field] = value;
            let response = respond(&other);
            assert!(response["uid"] == "u" && response["allowed"] == true, "{other}");
            assert!(response["patch"].is_null(), "{other}");
        }
    }
}
