//! Write handlers. Bodies are JSON or protobuf, and the only patches are merge patches.
//!
//! `status` is the only subresource. An update to it changes only the status; a patch may also change
//! metadata.

use weir_core::status::Details;
use weir_core::{ResourceVersion, Status};

use super::format::ResponseFormat;
use super::protobuf;
use super::reads::ValidatedOptions;
use super::request::ResourceRequest;
use super::response::Reply;
use crate::errors;
use crate::json::{Node, object};
use crate::log::EventType;
use crate::object::{Object, StoreKey};
use crate::read::{ListQuery, ListVersion, Page, Step, WaitState};
use crate::write::{Op, Preconditions};

/// Creates an object.
pub(super) fn create(request: &ResourceRequest) -> Result<Reply, Status> {
    let body = object_body(request)?;
    if request.info.is_namespaced() && request.target.namespace.is_none() {
        return Err(errors::method_not_allowed());
    }
    check_kind(request, &body)?;
    let given = body.text_at(&["metadata", "namespace"]).unwrap_or_default();
    if !given.is_empty() && request.target.namespace.as_deref().is_some_and(|own| own != given) {
        let message = "the namespace of the provided object does not match the namespace sent on the request";
        return Err(Status::bad_request(message));
    }
    let namespace = request.target.namespace.clone();
    let written = request.inner.sim.apply(Op::Create { resource: request.resource, namespace, body })?;
    object_reply(request, 201, &written.object)
}

/// Replaces an object, or its status.
pub(super) fn update(request: &ResourceRequest) -> Result<Reply, Status> {
    let mut body = object_body(request)?;
    check_kind(request, &body)?;
    if is_status(request)? {
        let rv = body.at(&["metadata", "resourceVersion"]).cloned();
        let mut tree = current(request)?.tree();
        tree.set("status", body.remove("status").unwrap_or_else(Node::object));
        if let Some(rv) = rv {
            tree.entry("metadata").set("resourceVersion", rv);
        }
        body = tree;
    }
    let written =
        request.inner.sim.apply(Op::Update { resource: request.resource, key: key(request), body })?;
    object_reply(request, 200, &written.object)
}

/// Applies a merge patch to an object, or to its status.
pub(super) fn patch(request: &ResourceRequest) -> Result<Reply, Status> {
    const MERGE: &str = "application/merge-patch+json";
    if request.inner.media_type() != MERGE {
        return Err(unsupported(MERGE));
    }
    let mut patch = parse(request)?;
    if is_status(request)? {
        let parts = ["status", "metadata"].map(|part| (part, patch.remove(part)));
        patch = Node::object();
        for (name, part) in parts {
            if let Some(part) = part {
                patch.set(name, part);
            }
        }
    }
    let written =
        request.inner.sim.apply(Op::Patch { resource: request.resource, key: key(request), patch })?;
    object_reply(request, 200, &written.object)
}

/// Deletes an object.
pub(super) fn delete(request: &ResourceRequest) -> Result<Reply, Status> {
    let only_if = preconditions(request)?;
    let written =
        request.inner.sim.apply(Op::Delete { resource: request.resource, key: key(request), only_if })?;
    let is_gone = written.event.as_ref().is_some_and(|event| event.event == EventType::Deleted);
    if !is_gone {
        return object_reply(request, 200, &written.object);
    }
    Ok(request.inner.json_reply(200, &deleted(request, &written.object)))
}

/// Deletes all objects that the options select.
pub(super) fn delete_all(request: &ResourceRequest) -> Result<Reply, Status> {
    let options = ValidatedOptions::read(request)?;
    let query = ListQuery {
        resource: request.resource,
        namespace: options.namespace(request),
        selection: options.selection.clone(),
        version: ListVersion::Direct,
        limit: None,
        start: String::new(),
    };
    let sim = &request.inner.sim;
    let id = request.inner.id;
    let Step::Ready(found) = sim.lock_cluster(|cluster| cluster.list(id, &query, WaitState::Exhausted))?
    else {
        return Err(Status::new(500, "InternalError", "a direct list cannot wait"));
    };
    let mut items = Vec::new();
    for object in found.items {
        let key = object.key().clone();
        let only_if = Preconditions::default();
        match sim.apply(Op::Delete { resource: request.resource, key, only_if }) {
            Ok(written) => items.push(written.object),
            Err(status) if status.code == 404 => {}
            Err(status) => return Err(status),
        }
    }
    let rv = items.last().map_or(ResourceVersion::ZERO, |object| object.rv());
    let page = Page { items, rv, next: None, remaining: None, has_unknown_fields: false };
    Ok(Reply::json(200, options.form.list(&request.info, &page)))
}

fn object_reply(request: &ResourceRequest, code: u16, object: &Object) -> Result<Reply, Status> {
    let form = ResponseFormat::negotiate(&request.inner.parts.headers, &request.inner.query, &request.info)?;
    Ok(Reply::json(code, form.object(object)))
}

fn current(request: &ResourceRequest) -> Result<std::sync::Arc<Object>, Status> {
    let key = key(request);
    let resource = request.resource;
    let found = request.inner.sim.lock_cluster(|cluster| {
        let log = cluster.log();
        log.get(resource, &key, log.head()).cloned()
    });
    found.ok_or_else(|| errors::not_found(&request.info, key.name()))
}

fn is_status(request: &ResourceRequest) -> Result<bool, Status> {
    match request.target.subresource.as_deref() {
        None => Ok(false),
        Some("status") => Ok(true),
        Some(_) => Err(errors::no_such_resource()),
    }
}

fn unsupported(accepted: &'static str) -> Status {
    let message = format!(
        "the body of the request was in an unknown format - accepted media types include: {accepted}"
    );
    Status::new(415, "UnsupportedMediaType", message)
}

fn object_body(request: &ResourceRequest) -> Result<Node, Status> {
    match request.inner.media_type() {
        "" | "application/json" => parse(request),
        protobuf::MEDIA_TYPE if !request.info.is_custom() => parse(request),
        _ => Err(unsupported("application/json")),
    }
}

fn parse(request: &ResourceRequest) -> Result<Node, Status> {
    if request.inner.media_type() == protobuf::MEDIA_TYPE {
        return protobuf::decode(&request.inner.body);
    }
    let parse_error = |reason: String| {
        Status::bad_request(format!("couldn't get version/kind; json parse error: {reason}"))
    };
    let node = Node::parse(&request.inner.body).map_err(|error| parse_error(error.to_string()))?;
    if matches!(node, Node::Object(_)) { Ok(node) } else { Err(parse_error("not an object".to_owned())) }
}

fn check_kind(request: &ResourceRequest, body: &Node) -> Result<(), Status> {
    let kind = request.info.kind.as_str();
    let api_version = request.info.gvr.api_version();
    let matches = |key, own: &str| body.text_at(&[key]).is_none_or(|given| given.is_empty() || given == own);
    if matches("kind", kind) && matches("apiVersion", &api_version) {
        return Ok(());
    }
    let message = format!("the object provided is unrecognized (must be of type {kind} of {api_version})");
    Err(Status::bad_request(message))
}

fn preconditions(request: &ResourceRequest) -> Result<Preconditions, Status> {
    if request.inner.body.is_empty() {
        return Ok(Preconditions::default());
    }
    let options = parse(request)?;
    let text = |key| options.text_at(&["preconditions", key]).map(str::to_owned);
    Ok(Preconditions { uid: text("uid"), rv: text("resourceVersion") })
}

fn deleted(request: &ResourceRequest, stored: &Object) -> Node {
    let gvr = &request.info.gvr;
    let details = Details {
        name: stored.key().name().to_owned().into(),
        group: gvr.group.to_string().into(),
        kind: gvr.resource.to_string().into(),
        uid: stored.uid().to_owned().into(),
        ..Details::default()
    };
    object([
        ("kind", Node::from("Status")),
        ("apiVersion", Node::from("v1")),
        ("metadata", Node::object()),
        ("status", Node::from("Success")),
        ("details", super::format::details_tree(&details)),
    ])
}

fn key(request: &ResourceRequest) -> StoreKey {
    StoreKey::new(request.target.namespace.as_deref(), request.target.name.as_deref().unwrap_or_default())
}
