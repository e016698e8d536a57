//! Minimal OpenAPI v3: enough to advertise server-side field validation, so that kubectl skips client-side
//! validation. There are no schemas, because the simulator accepts any field.

use super::request::AuthorizedRequest;
use super::response::Reply;
use crate::catalog::ResourceInfo;
use crate::json::{Node, object};

/// `/openapi/v3`: the index of per-group-version documents.
pub(super) fn index(request: &AuthorizedRequest) -> Reply {
    let mut roots: Vec<_> =
        request.sim.read(|cluster| cluster.catalog().all().map(|(_, info)| root(info)).collect());
    roots.sort();
    roots.dedup();
    let paths = roots.into_iter().map(|root| {
        let url = object([("serverRelativeURL", Node::from(format!("/openapi/v3/{root}")))]);
        (root, url)
    });
    request.json_reply(200, &object([("paths", Node::Object(paths.collect()))]))
}

/// `/openapi/v3/ROOT`: the document of one group and version.
pub(super) fn document(request: &AuthorizedRequest, requested_root: &str) -> Reply {
    let paths: Vec<_> = request.sim.read(|cluster| {
        let all = cluster.catalog().all().map(|(_, info)| info);
        all.filter(|info| root(info) == requested_root).map(patch_path).collect()
    });
    if paths.is_empty() {
        return Reply::not_found();
    }
    let info = object([("title", Node::from("Kubernetes")), ("version", Node::from("v1.37.2"))]);
    let tree = object([("openapi", Node::from("3.0.0")), ("info", info), ("paths", Node::Object(paths))]);
    request.json_reply(200, &tree)
}

/// The path of a group version, without the leading slash.
fn root(info: &ResourceInfo) -> String {
    let collection = info.gvr.collection_path();
    let root = collection.strip_suffix(&format!("/{}", info.gvr.resource)).unwrap_or(&collection);
    root.trim_start_matches('/').to_owned()
}

/// The PATCH operation with its `fieldValidation` parameter, which is all that kubectl checks.
fn patch_path(info: &ResourceInfo) -> (String, Node) {
    let namespace = if info.is_namespaced() { "namespaces/{namespace}/" } else { "" };
    let path = format!("/{}/{namespace}{}/{{name}}", root(info), info.gvr.resource);
    let parameter = object([
        ("name", Node::from("fieldValidation")),
        ("in", Node::from("query")),
        ("schema", object([("type", Node::from("string"))])),
    ]);
    let kind = object([
        ("group", Node::from(&*info.gvr.group)),
        ("kind", Node::from(info.kind.as_str())),
        ("version", Node::from(&*info.gvr.version)),
    ]);
    let patch = object([
        ("parameters", Node::Array(vec![parameter])),
        ("responses", Node::object()),
        ("x-kubernetes-group-version-kind", kind),
    ]);
    (path, object([("patch", patch)]))
}
