//! Request handling: authentication, authorization and dispatch.
//!
//! Errors follow kube-apiserver's order: 401, 403 (also for unknown resources), path errors, then option
//! errors.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use http::header::USER_AGENT;
use http::{Method, Request, Response};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use weir_core::Status;
use weir_core::options::request_timeout;
use weir_core::query::Query;
use weir_core::status::DEADLINE_BODY;

use super::body::{Body, BodyFaults};
use super::request::{AuthorizedRequest, ResourceRequest, wait_while_frozen};
use super::response::{self, Reply, ResponseContext};
use super::route::{PathForm, Route, Target};
use super::{access, discovery, openapi, reads, reviews, watch, writes};
use crate::catalog::ResourceInfo;
use crate::errors;
use crate::fault::InstanceId;
use crate::sim::{RequestLine, Sim};
use crate::users;

/// kube-apiserver's request body limit.
const MAX_REQUEST_BODY_BYTES: usize = 3 * 1_024 * 1_024;

/// kube-apiserver's timeout for requests other than watches.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

/// Handles one request.
pub(super) async fn handle(
    sim: Sim,
    id: InstanceId,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    wait_while_frozen(&sim, id).await;
    match sim.lock_cluster(|cluster| cluster.rules(id).gateway_status) {
        Some(status) => Ok(response::gateway_page(status)),
        None => Ok(serve(sim, id, request).await),
    }
}

async fn serve(sim: Sim, id: InstanceId, request: Request<Incoming>) -> Response<Body> {
    let (parts, incoming) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    if parts.uri.path() == "/readyz" {
        // Probes are frequent, so they neither use up a fault's count nor fill the request log.
        let context = ResponseContext::new(&parts, &query, None);
        return context.respond(readiness(&sim, id), BodyFaults::default(), || false);
    }
    let route = Route::parse(parts.uri.path());
    let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let attributes = access::attributes(&parts, &route, &query);
    let user = access::authenticate(&sim, &parts, &attributes);
    let mut entry = RequestLine {
        instance: id,
        verb: attributes.verb().to_owned(),
        uri: parts.uri.path_and_query().map_or_default(ToString::to_string),
        user_agent: header(USER_AGENT).unwrap_or_default().to_owned(),
        user: user.as_ref().map_or_default(|user| user.name.clone()),
        code: 0,
    };
    if parts.headers.contains_key(http::header::ACCEPT_ENCODING) {
        sim.record_accept_encoding(&entry.user_agent);
    }
    let (fault, faults, context) = sim.lock_cluster(|cluster| {
        let resource = match &route {
            Route::Resource(target) => cluster.catalog().find_version(&target.gvr),
            _ => None,
        };
        let verb = attributes.verb();
        let warning = resource.and_then(|id| cluster.catalog().info(id).deprecation.clone());
        let rules = cluster.rules(id);
        let fault = rules.take(verb, resource, response::injected_error);
        let truncate_at = rules.take(verb, resource, response::truncation);
        let faults = BodyFaults { bytes_per_second: rules.bytes_per_second(verb, resource), truncate_at };
        (fault, faults, ResponseContext::new(&parts, &query, warning))
    });
    let reply = match (fault, user) {
        (Some(injected), _) => injected,
        (None, Err(status)) => Reply::Failure(status),
        (None, Ok(user)) if !user.is_allowed(&attributes) => {
            Reply::Failure(users::forbidden(&user, &attributes))
        }
        (None, Ok(user)) => match Limited::new(incoming, MAX_REQUEST_BODY_BYTES).collect().await {
            Err(_) => {
                Reply::Failure(Status::new(413, "RequestEntityTooLarge", "Request entity is too large"))
            }
            Ok(body) => {
                let body = body.to_bytes();
                let request = AuthorizedRequest { sim: sim.clone(), id, parts, body, query, user };
                request.dispatch_with_timeout(route, attributes.verb()).await
            }
        },
    };
    let shared = sim.clone();
    let is_throttled = move || shared.lock_cluster(|cluster| cluster.rules(id).is_throttled());
    let response = context.respond(reply, faults, is_throttled);
    entry.code = response.status().as_u16();
    sim.log_request(entry);
    response
}

fn readiness(sim: &Sim, id: InstanceId) -> Reply {
    match sim.lock_cluster(|cluster| cluster.rules(id).failing_check) {
        Some(check) => Reply::Text(500, response::PLAIN, format!("[-]{check} failed: reason withheld\n")),
        None => Reply::Text(200, response::PLAIN, "ok".to_owned()),
    }
}

fn flags(sim: &Sim, id: InstanceId) -> Reply {
    let Some(modes) = sim.lock_cluster(|cluster| cluster.rules(id).shown_authorizers) else {
        return Reply::not_found();
    };
    let config = sim.lock_cluster(|cluster| cluster.rules(id).shown_authorization_config);
    let flags = format!(r#"{{"authorization-config":"{config}","authorization-mode":"[{modes}]"}}"#);
    Reply::Text(200, "application/json", format!(r#"{{"kind":"Flagz","flags":{flags}}}"#))
}

impl AuthorizedRequest {
    /// Handles the request within its `timeout` parameter. Watches have their own timeout.
    async fn dispatch_with_timeout(self, route: Route, verb: &str) -> Reply {
        if verb == "watch" {
            return self.dispatch(route).await;
        }
        let timeout = match request_timeout(&self.query, REQUEST_TIMEOUT) {
            Ok(timeout) => timeout,
            Err(error) => return Reply::Failure(error.into()),
        };
        let timed_out = || Reply::Text(504, response::PLAIN, DEADLINE_BODY.to_owned());
        // Below the timer's resolution.
        if timeout < Duration::from_millis(1) {
            return timed_out();
        }
        tokio::time::timeout(timeout, self.dispatch(route)).await.unwrap_or_else(|_| timed_out())
    }

    async fn dispatch(self, route: Route) -> Reply {
        let is_get = self.parts.method == Method::GET;
        match route {
            Route::Resource(target) => self.resource(target).await,
            Route::Version if is_get => discovery::version(&self),
            Route::Flags if is_get => flags(&self.sim, self.id),
            Route::Health if is_get => Reply::Text(200, response::PLAIN, "ok".to_owned()),
            Route::CoreVersions if is_get => discovery::core_versions(&self),
            Route::Groups if is_get => discovery::groups(&self),
            Route::Group(group) if is_get => discovery::group(&self, &group),
            Route::Resources(group, version) if is_get => discovery::resources(&self, &group, &version),
            Route::OpenApi if is_get => openapi::index(&self),
            Route::OpenApiOf(root) if is_get => openapi::document(&self, &root),
            Route::Unknown if self.parts.uri.path().starts_with("/api/") => {
                Reply::Failure(errors::no_such_resource())
            }
            Route::Unknown => Reply::not_found(),
            _ => Reply::Failure(errors::method_not_allowed()),
        }
    }

    async fn resource(self, target: Target) -> Reply {
        if reviews::is_review(&target) {
            return reviews::serve(&self, &target).await;
        }
        let found = self.sim.lock_cluster(|cluster| {
            let catalog = cluster.catalog();
            let found = catalog.find_version(&target.gvr).map(|id| (id, Arc::new(catalog.info(id).clone())));
            let is_group_built_in =
                catalog.all().any(|(_, info)| info.gvr.group == target.gvr.group && !info.is_custom());
            found.ok_or(is_group_built_in)
        });
        match found {
            Err(true) => Reply::Failure(errors::no_such_resource()),
            Err(false) => Reply::not_found(),
            Ok((_, info)) if !is_right_scope(&info, &target) => {
                if info.is_custom() {
                    Reply::not_found()
                } else {
                    Reply::Failure(errors::no_such_resource())
                }
            }
            Ok((resource, info)) => ResourceRequest { inner: self, target, resource, info }.dispatch().await,
        }
    }
}

impl ResourceRequest {
    async fn dispatch(self) -> Reply {
        let has_name = self.target.name.is_some();
        let is_watch_path = self.target.form == PathForm::Watch;
        let method = match self.inner.parts.method.clone() {
            // Custom resources are dispatched by verb, so HEAD acts as GET. hyper drops the body.
            Method::HEAD if self.info.is_custom() => Method::GET,
            method => method,
        };
        let result = match (method, has_name) {
            (Method::GET, true) if !is_watch_path => reads::get(&self).await,
            (Method::GET, _) => match reads::ValidatedOptions::read(&self) {
                Ok(options) if options.is_watch => watch::serve(self, options).await,
                Ok(options) => reads::list(&self, options).await,
                Err(status) => Err(status),
            },
            (Method::POST, false) => writes::create(&self),
            (Method::PUT, true) => writes::update(&self),
            (Method::PATCH, true) => writes::patch(&self),
            (Method::DELETE, true) => writes::delete(&self),
            (Method::DELETE, false) => writes::delete_all(&self),
            _ => Err(errors::method_not_allowed()),
        };
        result.unwrap_or_else(Reply::Failure)
    }
}

fn is_right_scope(info: &ResourceInfo, target: &Target) -> bool {
    match (info.is_namespaced(), &target.namespace) {
        (true, Some(_)) | (false, None) => true,
        (true, None) => target.name.is_none(),
        (false, Some(_)) => false,
    }
}
