//! An audit event, and the way that its request would take through weir.

use http::Request;
use weir_core::GroupResource;
use weir_core::policy::{MirrorPolicy, is_never_mirrored};
use weir_proxy::internal::{MAX_DIRECT_OBJECTS, require_understood};
use weir_proxy::passthrough::PassReason;
use weir_proxy::request::{ReadRequest, Target};

/// The verbs of reads.
pub(super) const VERBS: [&str; 3] = ["get", "list", "watch"];

/// The fields of an audit event that the forecast uses. Absent ones are empty or 0.
#[derive(Debug, Default)]
pub(super) struct Event {
    pub(super) id: String,
    pub(super) received: String,
    pub(super) uri: String,
    pub(super) verb: String,
    pub(super) stage: String,
    pub(super) user: String,
    pub(super) is_impersonated: bool,
    pub(super) code: u16,
    pub(super) is_from_gke: bool,
}

/// The source of a read's response if its mirror were running.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Outcome {
    Mirror,
    /// A mirror, but only if `--preload` names the resource.
    NeedsPreload,
    Passed(PassReason),
}

/// The forecast for one read.
#[derive(Debug, PartialEq, Eq, Hash)]
pub(super) struct Forecast {
    pub(super) verb: &'static str,
    pub(super) resource: Option<GroupResource>,
    pub(super) outcome: Outcome,
}

impl Event {
    pub(super) fn has_request(&self) -> bool {
        !self.uri.is_empty() && !self.verb.is_empty()
    }

    /// `None` unless the request is a get, list or watch of objects.
    pub(super) fn forecast(&self) -> Option<Forecast> {
        let verb = VERBS.into_iter().find(|verb| *verb == self.verb)?;
        let passed = |reason| Some(Forecast { verb, resource: None, outcome: Outcome::Passed(reason) });
        let Ok(request) = Request::get(self.uri.as_str()).body(()) else {
            return passed(PassReason::NotARead);
        };
        let (parts, ()) = request.into_parts();
        match ReadRequest::parse(&parts) {
            Ok(read) => {
                if let Err(reason) = require_understood(&read, &parts) {
                    return passed(reason);
                }
                let resource = read.resource.group_resource();
                let outcome = self.route(&read, &resource);
                Some(Forecast { verb, resource: Some(resource), outcome })
            }
            Err(PassReason::NotARead) => None,
            Err(reason) => passed(reason),
        }
    }

    fn route(&self, read: &ReadRequest, resource: &GroupResource) -> Outcome {
        if is_never_mirrored(resource) || cannot_be_watched(resource) {
            return Outcome::Passed(PassReason::NotMirrored);
        }
        match (self.pass_reason(read), MirrorPolicy::default().allows(&read.resource)) {
            (None, true) => Outcome::Mirror,
            (None, false) => Outcome::NeedsPreload,
            (Some(reason), true) => Outcome::Passed(reason),
            (Some(_), false) => Outcome::Passed(PassReason::NotMirrored),
        }
    }

    /// The apiserver's status stands in for the access review and for the mirror's content.
    fn pass_reason(&self, read: &ReadRequest) -> Option<PassReason> {
        let is_get = matches!(read.target, Target::Object { .. });
        match self.code {
            _ if is_get && read.needs_proof() => Some(PassReason::Freshness),
            _ if self.is_impersonated || self.user == "system:anonymous" => Some(PassReason::NoPermit),
            401 | 403 => Some(PassReason::NoPermit),
            404 if is_get => Some(PassReason::NotFound),
            404 | 405 => Some(PassReason::NotMirrored),
            410 => Some(PassReason::TooOld),
            _ if is_small_consistent_list(read) && !self.is_of_a_fleet(read) => Some(PassReason::Freshness),
            _ => None,
        }
    }

    /// Whether each node sends such a read. These share a proof, so a mirror serves them.
    fn is_of_a_fleet(&self, read: &ReadRequest) -> bool {
        let selects_a_node =
            read.query.get("fieldSelector").is_some_and(|fields| fields.contains("spec.nodeName="));
        selects_a_node || self.user.starts_with("system:node:")
    }
}

/// A log has no sizes, so a list counts as small if a namespace, a selector or a low limit narrows it.
fn is_small_consistent_list(read: &ReadRequest) -> bool {
    let Target::Collection { namespace, .. } = &read.target else { return false };
    let is_set = |name| read.query.get(name).is_some_and(|value| !value.is_empty());
    if read.is_watch() || is_set("resourceVersion") || is_set("continue") {
        return false;
    }
    let limit = read.query.get("limit").and_then(|limit| limit.parse::<usize>().ok());
    namespace.is_some()
        || is_set("labelSelector")
        || is_set("fieldSelector")
        || limit.is_some_and(|limit| (1..=MAX_DIRECT_OBJECTS).contains(&limit))
}

/// Whether a resource is one of the well-known ones without the verb `watch`. An audit log has no discovery data.
fn cannot_be_watched(resource: &GroupResource) -> bool {
    resource.group.ends_with("metrics.k8s.io") || &*resource.resource == "componentstatuses"
}
