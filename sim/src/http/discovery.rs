//! Discovery endpoints. Only unaggregated discovery is served, which every client falls back to.

use std::collections::BTreeMap;

use super::request::AuthorizedRequest;
use super::response::Reply;
use crate::catalog::{Catalog, ResourceInfo};
use crate::json::{Node, object};

const VERBS: [&str; 8] = ["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"];

/// Groups that have reviews but no resources of the catalog.
const REVIEW_GROUPS: [(&str, &str, &str); 2] = [
    ("authentication.k8s.io", "selfsubjectreviews", "SelfSubjectReview"),
    ("authorization.k8s.io", "selfsubjectaccessreviews", "SelfSubjectAccessReview"),
];

/// `/version`, always pretty-printed.
pub(super) fn version(request: &AuthorizedRequest) -> Reply {
    let release = request.sim.lock_cluster(|cluster| cluster.instance(request.id).release());
    let tree = object([
        ("major", Node::from("1")),
        ("minor", Node::from(release.minor())),
        ("gitVersion", Node::from(release.version())),
        ("gitCommit", Node::from("")),
        ("gitTreeState", Node::from("clean")),
        ("buildDate", Node::from("2026-01-01T00:00:00Z")),
        ("goVersion", Node::from("none")),
        ("compiler", Node::from("rustc")),
        ("platform", Node::from("linux/amd64")),
    ]);
    Reply::json(200, tree.to_pretty())
}

/// `/api`.
pub(super) fn core_versions(request: &AuthorizedRequest) -> Reply {
    let tree = object([
        ("kind", Node::from("APIVersions")),
        ("versions", Node::Array(vec![Node::from("v1")])),
        ("serverAddressByClientCIDRs", Node::Array(Vec::new())),
    ]);
    request.json_reply(200, &tree)
}

/// `/apis`.
pub(super) fn groups(request: &AuthorizedRequest) -> Reply {
    let groups = request.sim.lock_cluster(|cluster| group_versions(cluster.catalog()));
    let groups = groups.iter().map(|(name, version)| group_tree(name, version)).collect();
    let tree = object([
        ("kind", Node::from("APIGroupList")),
        ("apiVersion", Node::from("v1")),
        ("groups", Node::Array(groups)),
    ]);
    request.json_reply(200, &tree)
}

/// `/apis/GROUP`.
pub(super) fn group(request: &AuthorizedRequest, name: &str) -> Reply {
    let groups = request.sim.lock_cluster(|cluster| group_versions(cluster.catalog()));
    let Some(version) = groups.get(name) else { return Reply::not_found() };
    let mut tree = object([("kind", Node::from("APIGroup")), ("apiVersion", Node::from("v1"))]);
    for (key, value) in group_tree(name, version).pairs() {
        tree.set(key, value.clone());
    }
    request.json_reply(200, &tree)
}

/// `/api/v1` and `/apis/GROUP/VERSION`.
pub(super) fn resources(request: &AuthorizedRequest, group: &str, version: &str) -> Reply {
    let mut resources: Vec<Node> = request.sim.lock_cluster(|cluster| {
        let all = cluster.catalog().all().map(|(_, info)| info);
        let own = all.filter(|info| &*info.gvr.group == group && &*info.gvr.version == version);
        own.flat_map(resource_trees).collect()
    });
    let reviews = REVIEW_GROUPS.iter().filter(|(own, ..)| *own == group && version == "v1");
    resources.extend(reviews.map(|(_, plural, kind)| review_tree(plural, kind)));
    if resources.is_empty() {
        return Reply::not_found();
    }
    let group_version = if group.is_empty() { version.to_owned() } else { format!("{group}/{version}") };
    let mut tree = object([("kind", Node::from("APIResourceList"))]);
    if !group.is_empty() {
        tree.set("apiVersion", Node::from("v1"));
    }
    tree.set("groupVersion", Node::from(group_version));
    tree.set("resources", Node::Array(resources));
    request.json_reply(200, &tree)
}

/// The named groups with their version.
fn group_versions(catalog: &Catalog) -> BTreeMap<String, String> {
    let named = catalog.all().map(|(_, info)| &info.gvr).filter(|gvr| !gvr.group.is_empty());
    let mut groups: BTreeMap<_, _> =
        named.map(|gvr| (gvr.group.to_string(), gvr.version.to_string())).collect();
    groups.extend(REVIEW_GROUPS.iter().map(|(group, ..)| ((*group).to_owned(), "v1".to_owned())));
    groups
}

fn group_tree(name: &str, version: &str) -> Node {
    let version =
        object([("groupVersion", Node::from(format!("{name}/{version}"))), ("version", Node::from(version))]);
    object([
        ("name", Node::from(name)),
        ("versions", Node::Array(vec![version.clone()])),
        ("preferredVersion", version),
    ])
}

/// Discovery entries for a resource and its status subresource, if any.
fn resource_trees(info: &ResourceInfo) -> Vec<Node> {
    let texts = |texts: &[&str]| Node::Array(texts.iter().map(|text| Node::from(*text)).collect());
    let plural = info.gvr.resource.to_string();
    let mut main = object([
        ("name", Node::from(plural.as_str())),
        ("singularName", Node::from(info.kind.to_lowercase())),
        ("namespaced", Node::from(info.is_namespaced())),
        ("kind", Node::from(info.kind.as_str())),
        ("verbs", texts(&VERBS)),
    ]);
    if !info.short.is_empty() {
        main.set(
            "shortNames",
            Node::Array(info.short.iter().map(|name| Node::from(name.as_str())).collect()),
        );
    }
    let has_status = info.is_custom() || info.bookmark_tail.contains("\"status\"");
    let status = has_status.then(|| {
        object([
            ("name", Node::from(format!("{plural}/status"))),
            ("singularName", Node::from("")),
            ("namespaced", Node::from(info.is_namespaced())),
            ("kind", Node::from(info.kind.as_str())),
            ("verbs", texts(&["get", "patch", "update"])),
        ])
    });
    std::iter::once(main).chain(status).collect()
}

fn review_tree(plural: &str, kind: &str) -> Node {
    object([
        ("name", Node::from(plural)),
        ("singularName", Node::from(kind.to_lowercase())),
        ("namespaced", Node::from(false)),
        ("kind", Node::from(kind)),
        ("verbs", Node::Array(vec![Node::from("create")])),
    ])
}
