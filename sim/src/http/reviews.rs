//! SelfSubjectReview, SelfSubjectAccessReview and SubjectAccessReview. They are POST-only and never stored.

use std::time::Duration;

use http::Method;
use weir_core::Status;

use super::protobuf;
use super::request::AuthorizedRequest;
use super::response::Reply;
use super::route::Target;
use crate::errors;
use crate::fault::UserLookups;
use crate::json::{Node, object};
use crate::users::{Attributes, ResourceAttributes, User};

/// Whether a path names one of the reviews.
pub(super) fn is_review(target: &Target) -> bool {
    let gvr = &target.gvr;
    matches!(
        (&*gvr.group, &*gvr.version, &*gvr.resource),
        ("authentication.k8s.io", "v1", "selfsubjectreviews")
            | ("authorization.k8s.io", "v1", "selfsubjectaccessreviews" | "subjectaccessreviews")
    )
}

/// Serves a review, once no fault holds it.
pub(super) async fn serve(request: &AuthorizedRequest, target: &Target) -> Reply {
    let is_lookup = &*target.gvr.resource == "selfsubjectreviews";
    loop {
        let (is_held, lookups) = request.sim.lock_cluster(|cluster| {
            let rules = cluster.rules(request.id);
            (rules.holds_reviews, if is_lookup { rules.user_lookups } else { UserLookups::Served })
        });
        match lookups {
            UserLookups::Refused(code) => {
                return Reply::Failure(Status::new(code, "Refused", "no user is named"));
            }
            UserLookups::Served if !is_held => break,
            UserLookups::Served | UserLookups::Held => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    }
    if request.parts.method != Method::POST || target.name.is_some() || target.namespace.is_some() {
        return Reply::Failure(errors::method_not_allowed());
    }

    let tree = match &*target.gvr.resource {
        "selfsubjectreviews" => Ok(self_subject_review(request)),
        "subjectaccessreviews" => subject_access_review(request),
        _ => access_review(request, "SelfSubjectAccessReview", |_| Ok(request.user.clone())),
    };
    tree.map_or_else(Reply::Failure, |tree| request.json_reply(201, &tree))
}

fn self_subject_review(request: &AuthorizedRequest) -> Node {
    let user = &request.user;
    let now = request.sim.lock_cluster(|cluster| cluster.clock.timestamp(cluster.log().head()));
    let mut info = object([("username", Node::from(user.name.as_str()))]);
    if !user.uid.is_empty() {
        info.set("uid", Node::from(user.uid.as_str()));
    }
    info.set("groups", Node::Array(user.all_groups().into_iter().map(Node::from).collect()));
    if !user.extra.is_empty() {
        let values = |values: &Vec<String>| {
            Node::Array(values.iter().map(|value| Node::from(value.as_str())).collect())
        };
        let extra = user.extra.iter().map(|(key, list)| (key.clone(), values(list)));
        info.set("extra", Node::Object(extra.collect()));
    }
    object([
        ("kind", Node::from("SelfSubjectReview")),
        ("apiVersion", Node::from("authentication.k8s.io/v1")),
        ("metadata", object([("creationTimestamp", Node::from(now))])),
        ("status", object([("userInfo", info)])),
    ])
}

/// Evaluates a SubjectAccessReview for the user and groups in its spec.
fn subject_access_review(request: &AuthorizedRequest) -> Result<Node, Status> {
    access_review(request, "SubjectAccessReview", |spec| {
        let texts =
            |node: &Node| node.elements().iter().filter_map(Node::as_text).map(str::to_owned).collect();
        let groups: Vec<String> = spec.get("groups").map_or_default(texts);
        let name = spec.text_at(&["user"]).unwrap_or_default();
        if name.is_empty() && groups.is_empty() {
            return Err(missing_subject());
        }
        let known = request.sim.with_users(|users| users.named(name));
        Ok(User { groups, ..known.unwrap_or_else(|| User::named(name)) })
    })
}

fn access_review(
    request: &AuthorizedRequest,
    kind: &str,
    subject_of: impl FnOnce(&Node) -> Result<User, Status>,
) -> Result<Node, Status> {
    let body = match request.media_type() {
        protobuf::MEDIA_TYPE => protobuf::decode(&request.body)?,
        _ => Node::parse(&request.body).map_err(|error| Status::bad_request(error.to_string()))?,
    };
    let spec = body.get("spec").cloned().unwrap_or_else(Node::object);
    let resource = spec.get("resourceAttributes");
    let path = spec.get("nonResourceAttributes");
    let attributes = match (resource, path) {
        (Some(resource), None) => {
            let selector = resource.text_at(&["fieldSelector", "rawSelector"]).unwrap_or_default();
            let text = |key| resource.text_at(&[key]).unwrap_or_default().to_owned();
            Attributes::Resource(ResourceAttributes {
                verb: text("verb"),
                group: text("group"),
                resource: text("resource"),
                subresource: text("subresource"),
                namespace: text("namespace"),
                name: text("name"),
                fields: ResourceAttributes::terms(selector),
            })
        }
        (None, Some(path)) => {
            let text = |key| path.text_at(&[key]).unwrap_or_default().to_owned();
            Attributes::Path { verb: text("verb"), path: text("path") }
        }
        (Some(_), Some(_)) | (None, None) => return Err(not_exactly_one()),
    };
    let is_allowed = subject_of(&spec)?.is_allowed(&attributes);
    Ok(object([
        ("kind", Node::from(kind)),
        ("apiVersion", Node::from("authorization.k8s.io/v1")),
        ("metadata", Node::object()),
        ("spec", spec),
        ("status", object([("allowed", Node::from(is_allowed))])),
    ]))
}

fn missing_subject() -> Status {
    let message = ".authorization.k8s.io \"\" is invalid: spec.user: Invalid value: \"\": at least one of user or group must be specified";
    Status::new(422, "Invalid", message)
}

fn not_exactly_one() -> Status {
    let message = ".authorization.k8s.io \"\" is invalid: spec: Invalid value: exactly one of \
        nonResourceAttributes or resourceAttributes must be specified";
    Status::new(422, "Invalid", message)
}
