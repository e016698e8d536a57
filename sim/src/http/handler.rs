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

use super::body::{Body, Flow};
use super::request::{Exchange, ResourceCall, thawed};
use super::response::{self, Answer, Common};
use super::route::{PathForm, Route, Target};
use super::{access, discovery, openapi, reads, reviews, watch, writes};
use crate::catalog::{ResourceId, ResourceInfo};
use crate::cluster::Cluster;
use crate::errors;
use crate::fault::InstanceId;
use crate::sim::{RequestLine, Sim};
use crate::users;

/// kube-apiserver's request body limit.
const BODY_BYTES: usize = 3 * 1_024 * 1_024;

/// kube-apiserver's timeout for requests other than watches.
const LONGEST_REQUEST: Duration = Duration::from_secs(60);

/// Handles one request.
pub(super) async fn answer(
    sim: Sim,
    id: InstanceId,
    request: Request<Incoming>,
) -> Result<Response<Body>, Infallible> {
    thawed(&sim, id).await;
    let (parts, incoming) = request.into_parts();
    let query = Query::parse(parts.uri.query().unwrap_or_default());
    let route = Route::parse(parts.uri.path());
    let header = |name| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let wanted = access::attributes(&parts, &route, &query);
    let user = access::authenticate(&sim, &parts, &wanted);
    let mut line = RequestLine {
        instance: id,
        verb: wanted.verb().to_owned(),
        uri: parts.uri.to_string(),
        user_agent: header(USER_AGENT).unwrap_or_default().to_owned(),
        user: user.as_ref().map(|user| user.name.clone()).unwrap_or_default(),
        code: 0,
    };
    if parts.headers.contains_key(http::header::ACCEPT_ENCODING) {
        sim.note_accept_encoding(&line.user_agent);
    }
    let (fault, flow, common) = sim.ask(|cluster| {
        let resource = resource_of(cluster, &route);
        let verb = wanted.verb();
        let warning = resource.and_then(|id| cluster.catalog().info(id).deprecation.clone());
        let rules = cluster.rules(id);
        let fault = rules.take(verb, resource, response::refusal);
        let truncate_at = rules.take(verb, resource, response::truncation);
        let flow = Flow { bytes_per_second: rules.bytes_per_second(verb, resource), truncate_at };
        (fault, flow, Common::new(&parts, &query, warning))
    });
    let answer = match (fault, user) {
        (Some(refusal), _) => refusal,
        (None, Err(status)) => Answer::Failure(status),
        (None, Ok(user)) if !user.is_allowed(&wanted) => Answer::Failure(users::forbidden(&user, &wanted)),
        (None, Ok(user)) => match Limited::new(incoming, BODY_BYTES).collect().await {
            Err(_) => {
                Answer::Failure(Status::new(413, "RequestEntityTooLarge", "Request entity is too large"))
            }
            Ok(body) => {
                let body = body.to_bytes();
                let exchange = Exchange { sim: sim.clone(), id, parts, body, query, user };
                exchange.answer_in_time(route, wanted.verb()).await
            }
        },
    };
    let response = common.respond(answer, flow);
    line.code = response.status().as_u16();
    sim.note(line);
    Ok(response)
}

// === impl Exchange ===

impl Exchange {
    /// Handles the request within its `timeout` parameter. Watches have their own timeout.
    async fn answer_in_time(self, route: Route, verb: &str) -> Answer {
        if verb == "watch" {
            return self.answer(route).await;
        }
        let limit = match request_timeout(&self.query, LONGEST_REQUEST) {
            Ok(limit) => limit,
            Err(status) => return Answer::Failure(status),
        };
        let late = || Answer::Text(504, response::PLAIN, DEADLINE_BODY.to_owned());
        // Below the timer's resolution.
        if limit < Duration::from_millis(1) {
            return late();
        }
        tokio::time::timeout(limit, self.answer(route)).await.unwrap_or_else(|_| late())
    }

    async fn answer(self, route: Route) -> Answer {
        let is_get = self.parts.method == Method::GET;
        match route {
            Route::Resource(target) => self.resource(target).await,
            Route::Version if is_get => discovery::version(&self),
            Route::Health if is_get => Answer::Text(200, response::PLAIN, "ok".to_owned()),
            Route::CoreVersions if is_get => discovery::core_versions(&self),
            Route::Groups if is_get => discovery::groups(&self),
            Route::Group(group) if is_get => discovery::group(&self, &group),
            Route::Resources(group, version) if is_get => discovery::resources(&self, &group, &version),
            Route::OpenApi if is_get => openapi::index(&self),
            Route::OpenApiOf(root) if is_get => openapi::document(&self, &root),
            Route::Unknown if self.parts.uri.path().starts_with("/api/") => {
                Answer::Failure(errors::no_such_resource())
            }
            Route::Unknown => Answer::not_found(),
            Route::Version
            | Route::Health
            | Route::CoreVersions
            | Route::Groups
            | Route::Group(_)
            | Route::OpenApi
            | Route::OpenApiOf(_)
            | Route::Resources(..) => Answer::Failure(errors::method_not_allowed()),
        }
    }

    async fn resource(self, target: Target) -> Answer {
        if reviews::is_review(&target) {
            return reviews::answer(&self, &target);
        }
        let found = self.sim.ask(|cluster| {
            let catalog = cluster.catalog();
            let found = catalog.find_version(&target.gvr).map(|id| (id, Arc::new(catalog.info(id).clone())));
            let is_group_built_in =
                catalog.all().any(|(_, info)| info.gvr.group == target.gvr.group && !info.is_custom());
            found.ok_or(is_group_built_in)
        });
        match found {
            Err(true) => Answer::Failure(errors::no_such_resource()),
            Err(false) => Answer::not_found(),
            Ok((_, info)) if !is_right_scope(&info, &target) => {
                if info.is_custom() {
                    Answer::not_found()
                } else {
                    Answer::Failure(errors::no_such_resource())
                }
            }
            Ok((resource, info)) => ResourceCall { exchange: self, target, resource, info }.answer().await,
        }
    }
}

// === impl ResourceCall ===

impl ResourceCall {
    async fn answer(self) -> Answer {
        let has_name = self.target.name.is_some();
        let is_watch_path = self.target.form == PathForm::Watch;
        let method = match self.exchange.parts.method.clone() {
            // Custom resources are dispatched by verb, so HEAD acts as GET. hyper drops the body.
            Method::HEAD if self.info.is_custom() => Method::GET,
            method => method,
        };
        let result = match (method, has_name) {
            (Method::GET, true) if !is_watch_path => reads::get(&self).await,
            (Method::GET, _) => match reads::Options::read(&self) {
                Ok(options) if options.is_watch => watch::watch(self, options).await,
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
        result.unwrap_or_else(Answer::Failure)
    }
}

fn resource_of(cluster: &mut Cluster, route: &Route) -> Option<ResourceId> {
    match route {
        Route::Resource(target) => cluster.catalog().find_version(&target.gvr),
        Route::Version
        | Route::Health
        | Route::CoreVersions
        | Route::Groups
        | Route::Group(_)
        | Route::OpenApi
        | Route::OpenApiOf(_)
        | Route::Resources(..)
        | Route::Unknown => None,
    }
}

fn is_right_scope(info: &ResourceInfo, target: &Target) -> bool {
    match (info.is_namespaced(), &target.namespace) {
        (true, Some(_)) | (false, None) => true,
        (true, None) => target.name.is_none(),
        (false, Some(_)) => false,
    }
}
