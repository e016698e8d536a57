//! An audit event, and the way that its request would take through weir.

use http::Request;
use weir_core::GroupResource;
use weir_core::policy::MirrorPolicy;
use weir_core::query::Query;
use weir_core::request_info::RequestInfo;
use weir_reads::pass::{Pass, PassReason};
use weir_reads::request::{ReadRequest, Target};
use weir_reads::rules::MAX_DIRECT_OBJECTS;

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
    /// The time of that stage.
    pub(super) stage_time: String,
    pub(super) user: String,
    /// The user's `extra` as JSON, which names the credential and its pod.
    pub(super) user_extra: String,
    pub(super) user_agent: String,
    pub(super) source_ips: Vec<String>,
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
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Forecast {
    pub(super) verb: &'static str,
    pub(super) resource: Option<GroupResource>,
    pub(super) outcome: Outcome,
    /// The outcome if the read shares its proof: in a fleet, or for Events with a poller's other lists. It differs
    /// only for a small consistent list.
    pub(super) outcome_if_shared: Outcome,
}

impl Event {
    pub(super) fn has_request(&self) -> bool {
        !self.uri.is_empty() && !self.verb.is_empty()
    }

    /// The read as the proxy parses it.
    pub(super) fn read(&self) -> Option<ReadRequest> {
        let (parts, ()) = Request::get(self.uri.as_str()).body(()).ok()?.into_parts();
        ReadRequest::parse(&parts, false).ok()
    }

    /// The namespace, if the request has created or changed an Event.
    pub(super) fn namespace_of_written_event(&self) -> Option<String> {
        let is_write = matches!(self.verb.as_str(), "create" | "update" | "patch") && self.code < 300;
        let path = self.uri.split('?').next().filter(|path| is_write && path.contains("/events"))?;
        let info = RequestInfo::parse("POST", path, &Query::parse("")).ok()?;
        info.group_version_resource().is_events().then_some(info.namespace)
    }

    /// `None` unless the request is a get, list or watch of objects.
    pub(super) fn forecast(&self) -> Option<Forecast> {
        let verb = VERBS.into_iter().find(|verb| *verb == self.verb)?;
        let passed = |reason| {
            let outcome = Outcome::Passed(reason);
            Some(Forecast { verb, resource: None, outcome, outcome_if_shared: outcome })
        };
        let Ok(request) = Request::get(self.uri.as_str()).body(()) else {
            return passed(PassReason::NotARead);
        };
        let (parts, ()) = request.into_parts();
        match ReadRequest::parse(&parts, false) {
            Ok(read) => {
                if let Err(pass) = read.require_understood(&parts) {
                    return passed(pass.reason());
                }
                let resource = read.resource.group_resource();
                let is_direct = match resource.is_events() {
                    true => verb == "list" && is_consistent(&read),
                    false => is_small_consistent_list(&read),
                };
                let shared = self.pass_reason(&read);
                let alone = shared.or(is_direct.then_some(PassReason::Freshness));
                let [outcome, outcome_if_shared] =
                    [alone, shared].map(|reason| route(&read, &resource, reason));
                Some(Forecast { verb, resource: Some(resource), outcome, outcome_if_shared })
            }
            Err(Pass::NotARead) => None,
            Err(pass) => passed(pass.reason()),
        }
    }

    /// The apiserver's status stands in for the access review and for the mirror's content.
    fn pass_reason(&self, read: &ReadRequest) -> Option<PassReason> {
        let is_get = matches!(read.target, Target::Object { .. });
        match self.code {
            _ if is_get && read.needs_proof() => Some(PassReason::Freshness),
            _ if self.is_impersonated || self.user == "system:anonymous" => Some(PassReason::NoPermit),
            401 | 403 => Some(PassReason::NoPermit),
            400 | 422 if !read.has_shard_selector() => Some(PassReason::Options),
            404 if is_get => Some(PassReason::NotFound),
            404 | 405 => Some(PassReason::NotMirrored),
            410 => Some(PassReason::TooOld),
            _ => None,
        }
    }
}

/// `reason` is the one for which a running mirror would pass the read through.
fn route(read: &ReadRequest, resource: &GroupResource, reason: Option<PassReason>) -> Outcome {
    let is_get = matches!(read.target, Target::Object { .. });
    if (is_get && resource.is_events()) || cannot_be_watched(resource) {
        return Outcome::Passed(PassReason::NotMirrored);
    }
    // The chart allows Events by default.
    match (reason, resource.is_events() || MirrorPolicy::default().allows(&read.resource)) {
        (None, true) => Outcome::Mirror,
        (None, false) => Outcome::NeedsPreload,
        (Some(reason), true) => Outcome::Passed(reason),
        (Some(_), false) => Outcome::Passed(PassReason::NotMirrored),
    }
}

fn is_consistent(read: &ReadRequest) -> bool {
    ["resourceVersion", "continue"].into_iter().all(|name| read.query.get(name).is_none_or(str::is_empty))
}

/// A log has no sizes, so a list counts as small if a namespace, a selector or a low limit narrows it.
fn is_small_consistent_list(read: &ReadRequest) -> bool {
    let Target::Collection { namespace, .. } = &read.target else { return false };
    let is_set = |name| read.query.get(name).is_some_and(|value| !value.is_empty());
    if read.is_watch() || !is_consistent(read) {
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
