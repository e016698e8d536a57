//! Applies shard prefixes, and knows which shard selectors only a mirror can serve.
//!
//! An apiserver without the feature ignores a selector. A read that a mirror should have filtered is therefore
//! passed through only if no instance is known to ignore it, and the connection that carries it honours it.
//! A read that the prefix filters never gets objects from upstream.
//!
//! Refusing every shard selector that no mirror serves would be simpler, but breaks clients that work without
//! weir.
//!
//! weir finds out whether an instance has the feature with a list of its own that has a `shardSelector` and
//! matches no object: only an apiserver with the feature adds `shardInfo`. A prefix is stricter than a
//! selector because its client has sent no selector, and would not notice that the filter was ignored.

use http::request::Parts;
use http::{HeaderValue, Method, header};
use weir_core::options::ListOptions;
use weir_core::query::Query;
use weir_core::request_info::{RequestInfo, Shape};
use weir_core::shard_selector::ShardSelector;
use weir_core::{GroupResource, RequestTarget, Status};
use weir_upstream::{MustBeFiltered, SelectorIgnored, ShardSupport};

use super::outcome::{Delegation, Outcome};
use super::verdict::{Access, Admission};
use super::{Proxy, RequestContext};
use crate::auth::NoPermit;
use crate::flow_control::{Rejection, RequestGuard};
use crate::pass::{Pass, PassReason};
use crate::request::{ReadRequest, shard_selector_not_acceptable};
use crate::response::status;
use crate::shard_prefix::{Collection, Naming, ShardPrefix};

/// The extension of a request whose path had a prefix.
#[derive(Clone, Copy, Debug)]
struct UnderPrefix;

/// The extension of a read that its prefix filters.
#[derive(Clone, Copy, Debug)]
struct FilteredByPrefix;

impl Proxy {
    /// Like [`Self::admit_and_serve`], for a request whose prefix has been removed.
    pub(super) async fn serve_under_prefix(
        &self,
        parts: &mut Parts,
        read: Result<ReadRequest, Pass>,
        prefix: &ShardPrefix,
    ) -> (Outcome, Option<RequestGuard>) {
        parts.extensions.insert(UnderPrefix);
        let collection = match ShardPrefix::collection(parts) {
            Err(status) => return (Outcome::error(parts, &status), None),
            Ok(None) => return self.admit_and_serve(parts, &read).await,
            Ok(Some(collection)) => collection,
        };
        let filter = prefix.filter(parts, &collection);
        if matches!(filter, Ok(None)) {
            return self.admit_and_serve(parts, &read).await;
        }
        if self.resource_names.is_some()
            && prefix.depends_on_cluster(self.options.is_universal_name)
            && let Err(reason) = self.authorizer.require_authentication(parts).await
        {
            let outcome = match (filter, read) {
                (Err(status), _) => Outcome::error(parts, &status),
                (Ok(_), Err(pass)) => refuse_unserved(parts, &collection, pass.reason()),
                (Ok(_), Ok(_)) => refuse_unauthenticated(parts, reason),
            };
            return (outcome, None);
        }
        let read = match (self.naming(prefix, &collection.resource).await, filter, read) {
            (Naming::Unnamed, _, read) | (_, Ok(None), read) => read,
            (Naming::Unclear(status), _, Ok(request)) => {
                let outcome = match self.clients().admit(parts, &request) {
                    Ok(guard) => {
                        guard.charge_rejection();
                        Outcome::RelayNotFound(Pass::NotMirrored, status)
                    }
                    Err(rejection) => Outcome::error(parts, &rejection.into()),
                };
                return (outcome, None);
            }
            (Naming::Unclear(status), _, Err(_)) => return (Outcome::error(parts, &status), None),
            (Naming::Named, Err(status), _) => return (Outcome::error(parts, &status), None),
            (Naming::Named, Ok(_), Err(pass)) => {
                return (refuse_unserved(parts, &collection, pass.reason()), None);
            }
            (Naming::Named, Ok(Some(query)), Ok(request)) => {
                parts.extensions.insert(FilteredByPrefix);
                Ok(ReadRequest { query, ..request })
            }
        };
        self.admit_and_serve(parts, &read).await
    }

    async fn naming(&self, prefix: &ShardPrefix, resource: &GroupResource) -> Naming {
        let names = self.resource_names.as_deref();
        let naming = prefix.naming(resource, names).await;
        let (Naming::Unnamed, Some(names)) = (&naming, names) else { return naming };
        let checks = async {
            prefix.require_discovered(resource, names, self.options.is_universal_name).await?;
            prefix.require_unambiguous(resource, names, self.options.is_universal_name).await
        };
        match checks.await {
            // Discovery may have been read again since the first lookups.
            Ok(()) => prefix.naming(resource, Some(names)).await,
            Err(status) => Naming::Unclear(Box::new(status)),
        }
    }

    /// Whether the lack of a mirror may mean that upstream does not serve the resource in this version.
    fn may_be_absent(&self, request: &ReadRequest) -> bool {
        let name = request.resource.group_resource().to_string();
        self.require_allowed(request).is_ok()
            || (self.resource_names.is_some() && !(self.options.is_universal_name)(&name))
    }

    /// Whether the read has a shard selector that upstream would not apply. It may ask upstream, so it is for
    /// reads whose mirror is in trouble.
    pub(super) async fn needs_mirror(&self, context: RequestContext<'_>) -> bool {
        let RequestContext { parts, request, .. } = context;
        request.has_shard_selector()
            && (is_prefixed(parts)
                || Box::pin(self.check_forwarding(parts, &request.query, PassReason::Loading)).await.is_err())
    }

    /// Whether a read is passed because no mirror ever filters its resource, so that its client cannot rely on weir's filter.
    pub(super) fn is_never_mirrored(
        &self,
        context: RequestContext<'_>,
        pass: Pass,
        admission: &Admission,
    ) -> bool {
        let RequestContext { parts, request, .. } = context;
        let choice = request.choose_mirror(parts, self.mirrors.family(&request.resource));
        pass.reason() == PassReason::NotMirrored
            && matches!(admission, Admission::Free)
            && (pass == Pass::NeverMirrored
                || choice.is_none_or(|choice| self.mirrors.is_never_mirrored(&choice.id)))
    }

    /// The response to a read with a shard selector that no mirror serves. `None` if it is passed through.
    pub(super) async fn refuse_selector(
        &self,
        context: RequestContext<'_>,
        access: Access<'_>,
        pass: Pass,
        admission: &Admission,
    ) -> Option<Outcome> {
        let RequestContext { parts, request, .. } = context;
        let reason = pass.reason();
        let is_unmirrored = reason == PassReason::NotMirrored && matches!(admission, Admission::Free);
        let is_never_mirrored = self.is_never_mirrored(context, pass, admission);
        let error = if is_prefixed(parts) {
            unserved_prefix(reason)
        } else if is_never_mirrored {
            // As without weir: the client learns from `shardInfo` whether it has to filter.
            check_selector(&request.query, reason).err()?
        } else {
            self.check_forwarding(parts, &request.query, reason).await.err()?
        };
        let reject = |rejection: Rejection| Outcome::error(parts, &rejection.into());
        let is_impersonated = parts.headers.contains_key("impersonate-user");
        Some(match (access, reason) {
            (Access::Missing(NoPermit::Undecided), _) => reject(Rejection::ShardedReviewFailed),
            (Access::Missing(NoPermit::Denied | NoPermit::Unavailable), _) => {
                Outcome::RelayDenial(pass, Box::new(Rejection::ShardedWithoutPermit.into()))
            }
            (Access::Missing(_), _) if !(is_prefixed(parts) && is_impersonated) => {
                Outcome::RelayDenial(pass, Box::new(error))
            }
            (_, PassReason::Audit) => reject(Rejection::ShardedWithoutAudit),
            (_, PassReason::NotMirrored) if !is_unmirrored => reject(Rejection::ShardedMirrorNotReady),
            (_, PassReason::Loading | PassReason::Freshness | PassReason::NotReached) => {
                reject(Rejection::ShardedMirrorNotReady)
            }
            (_, PassReason::NotMirrored) if is_prefixed(parts) && self.may_be_absent(request) => {
                Outcome::RelayNotFound(pass, Box::new(error))
            }
            // The resource did not exist a moment ago. If it does now, its mirror is about to start.
            (_, PassReason::NotMirrored) if !is_prefixed(parts) && !is_never_mirrored => {
                Outcome::RelayNotFound(pass, Box::new(Rejection::ShardedMirrorNotReady.into()))
            }
            _ => Outcome::error(parts, &error),
        })
    }

    /// Passes through a request that is not a read of a mirror. Only a deletecollection and a WebSocket watch may
    /// keep a shard selector; [`Passthrough`](crate::passthrough::Passthrough) rejects all others that have one.
    pub(super) async fn route_unserved(&self, parts: &Parts, pass: Pass) -> Outcome {
        let reason = pass.reason();
        let is_deletion = parts.method == Method::DELETE && reason != PassReason::Upgrade;
        let may_select = is_deletion || (parts.method == Method::GET && reason == PassReason::Upgrade);
        let query = parts.uri.query().filter(|_| may_select).map_or_default(Query::parse);
        if query.get("shardSelector").is_none_or(str::is_empty) {
            return Outcome::pass(pass);
        }
        let info = RequestInfo::parse("GET", parts.uri.path(), &query).ok().filter(|info| match info.shape {
            Shape::Collection { .. } => true,
            Shape::LegacyWatch { .. } => !is_deletion,
            Shape::Object { .. } | Shape::Other(_) => false,
        });
        let Some(info) = info else { return Outcome::pass(pass) };
        // A deletion has a check of its own.
        let filter = (!is_deletion).then(|| filter_for(&info));
        match Box::pin(self.check_forwarding(parts, &query, reason)).await {
            Ok(()) => {
                Outcome::Delegate(Delegation { has_checked_selector: true, filter, ..Delegation::new(pass) })
            }
            // No other `Accept` header would help, and nothing was deleted.
            Err(status) if status.code == 406 => Outcome::error(parts, &Status::bad_request(status.message)),
            Err(status) => Outcome::error(parts, &status),
        }
    }

    /// Fails if the selector in `query` may not be passed through, whichever connection would carry it.
    async fn check_forwarding(&self, parts: &Parts, query: &Query, reason: PassReason) -> Result<(), Status> {
        let refusal = |cause: &str| unfiltered(reason, cause);
        refuse_controller_uid(query, reason)?;
        let failed_check = parts.extensions.get::<SelectorIgnored>();
        if let Some(SelectorIgnored { refusal: Some(status) }) = failed_check {
            return Err(refusal(&format!(
                "the empty list that checks whether the apiserver does got {status}; allow the caller to list the resource"
            )));
        }
        let support = match failed_check {
            Some(_) => ShardSupport::Ignored,
            None => self.passthrough.shard_support().await,
        };
        match support {
            // Upstream may be rejecting only weir's own requests, and the connection is checked as the caller.
            ShardSupport::Honoured | ShardSupport::Unknown => check_selector(query, reason),
            ShardSupport::Forbidden => Err(refusal(
                "it may not check that the apiserver does; allow weir to list clusterroles, as `weir rbac` does",
            )),
            ShardSupport::Ignored => Err(refusal(
                "an apiserver ignores the selector; enable the feature gate ShardedListAndWatch on every apiserver \
                 (Kubernetes 1.36 or later)",
            )),
        }
    }
}

pub(super) fn filter_for(info: &RequestInfo) -> MustBeFiltered {
    let namespace = match &info.shape {
        Shape::Collection { namespace } | Shape::LegacyWatch { namespace, .. } => namespace.as_deref(),
        Shape::Object { .. } | Shape::Other(_) => None,
    };
    MustBeFiltered {
        collection: RequestTarget::collection(&info.group_version_resource(), namespace).to_string(),
    }
}

/// Whether the request's path had a prefix, even one that does not filter it.
pub(super) fn has_prefix(parts: &Parts) -> bool {
    parts.extensions.get::<UnderPrefix>().is_some()
}

fn is_prefixed(parts: &Parts) -> bool {
    parts.extensions.get::<FilteredByPrefix>().is_some()
}

/// Fails unless an apiserver with the feature would apply the selector. It silently drops one that it cannot decode.
fn check_selector(query: &Query, reason: PassReason) -> Result<(), Status> {
    refuse_controller_uid(query, reason)?;
    ListOptions::decode(query)?.shard_selector()?;
    Ok(())
}

/// Fails if the selector hashes a field that only weir knows.
fn refuse_controller_uid(query: &Query, reason: PassReason) -> Result<(), Status> {
    let selector = query.get("shardSelector").and_then(|text| ShardSelector::parse(text).ok());
    if selector.is_some_and(|selector| selector.is_by_controller()) {
        return Err(unfiltered(
            reason,
            "the apiserver does not know controllerUID; select by object.metadata.uid",
        ));
    }
    Ok(())
}

fn unfiltered(reason: PassReason, cause: &str) -> Status {
    let Unserved { request, remedy } = Unserved::of(reason);
    shard_selector_not_acceptable(&format!("weir does not filter {request}, and {cause}{remedy}"))
}

/// The words for a request that no mirror ever serves.
struct Unserved {
    request: &'static str,
    /// Empty, or begins with `, or`.
    remedy: &'static str,
}

impl Unserved {
    fn of(reason: PassReason) -> Self {
        let (request, remedy) = match reason {
            PassReason::NotMirrored => {
                ("a resource that is not mirrored", ", or name the resource in --preload")
            }
            PassReason::Encoding => ("this encoding", ", or ask for whole objects in JSON or protobuf"),
            PassReason::NoPermit => {
                ("for an anonymous or impersonated caller", ", or use the caller's own token or certificate")
            }
            PassReason::Upgrade => ("a watch with this WebSocket handshake", ", or watch over plain HTTP"),
            _ => ("this request", ""),
        };
        Self { request, remedy }
    }
}

/// Refuses a caller who may not learn what the prefix names. Any collection may be among them, so none is served.
fn refuse_unauthenticated(parts: &Parts, reason: NoPermit) -> Outcome {
    match reason {
        NoPermit::NoToken => {
            Outcome::RelayDenial(Pass::NoCredential, Box::new(unserved_prefix(PassReason::NoPermit)))
        }
        NoPermit::Denied => {
            Outcome::RelayDenial(Pass::Denied, Box::new(Rejection::ShardedWithoutPermit.into()))
        }
        _ => Outcome::error(parts, &Rejection::ShardedReviewFailed.into()),
    }
}

/// A client such as fabric8 falls back from a WebSocket handshake to plain HTTP after a 200, but not after a 406. So a
/// watch gets the error as its only event.
fn refuse_unserved(parts: &Parts, collection: &Collection, reason: PassReason) -> Outcome {
    let status = unserved_prefix(reason);
    if reason == PassReason::Upgrade && collection.is_watch {
        return Outcome::Respond(Box::new(status::failed_watch(&status)));
    }
    Outcome::error(parts, &status)
}

/// Makes a request cheap whose objects nobody will read. Its selectors stay, because authorization sees them, and `pretty`
/// because it shapes the error.
pub(super) fn ask_for_one_object(parts: &mut Parts) {
    let query = parts.uri.query().unwrap_or_default();
    // Without its resourceVersion a watch would send every object. With that of 0, a list would ignore the limit.
    let is_watch = query.split('&').any(|pair| matches!(pair, "watch=1" | "watch=true"));
    let is_kept = |pair: &&str| match pair.split('=').next() {
        Some("watch" | "fieldSelector" | "labelSelector" | "pretty") => true,
        Some("resourceVersion") => is_watch,
        _ => false,
    };
    let kept: Vec<_> = query.split('&').filter(is_kept).chain(["limit=1"]).collect();
    let target = format!("{}?{}", parts.uri.path(), kept.join("&"));
    if let Ok(uri) = target.parse() {
        parts.uri = uri;
    }
}

fn unserved_prefix(reason: PassReason) -> Status {
    let Unserved { request, remedy } = Unserved::of(reason);
    Status::not_acceptable(format!(
        "a shard prefix is served from mirrors only, and weir does not filter {request}; remove the resource from \
         the prefix{remedy}"
    ))
}

/// A read that its prefix filters, with the alternatives to a Table in its `Accept` header. `None` unless it has both.
pub(super) fn prefixed_without_tables(parts: &Parts) -> Option<Parts> {
    let accept = parts.headers.get(header::ACCEPT).filter(|_| is_prefixed(parts))?.to_str().ok()?;
    let is_table = |clause: &&str| clause.split(';').any(|parameter| parameter.trim() == "as=Table");
    let (tables, others): (Vec<&str>, Vec<&str>) = accept.split(',').partition(is_table);
    if tables.is_empty() || others.is_empty() {
        return None;
    }
    let mut parts = parts.clone();
    parts.headers.insert(header::ACCEPT, HeaderValue::try_from(others.join(",")).ok()?);
    Some(parts)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_for_the_status_alone_asks_for_few_objects() {
        for (query, expected) in [
            ("resourceVersion=0&limit=500&labelSelector=a&pretty=1", "labelSelector=a&pretty=1&limit=1"),
            ("resourceVersion=7&watch=true&timeoutSeconds=300", "resourceVersion=7&watch=true&limit=1"),
        ] {
            let (mut parts, ()) =
                http::Request::get(format!("/api/v1/pods?{query}")).body(()).unwrap().into_parts();
            ask_for_one_object(&mut parts);
            assert_eq!(parts.uri.query(), Some(expected));
        }
    }
}
