//! Authentication, impersonation and authorization attributes. They are evaluated before validation, so they
//! also apply to unknown resources and invalid options.
//!
//! Front proxy headers take precedence over a token. If they name a known user, that user's permissions
//! apply.
//!
//! Impersonation is authorized against the request's own attributes with a prefixed verb, and only
//! `system:masters` may impersonate.

use http::HeaderValue;
use http::header::AUTHORIZATION;
use http::request::Parts;
use weir_core::Status;
use weir_core::query::Query;

use super::reads;
use super::route::{PathForm, Route};
use crate::sim::Sim;
use crate::users::{self, Attributes, ResourceAttributes, User};

/// The connection's client certificate in DER, stored in the extensions of each request.
#[derive(Clone, Debug)]
pub(super) struct ClientCertificate(pub(super) Vec<u8>);

/// Authenticates a request and returns the effective user, after impersonation.
///
/// # Errors
///
/// 401 for an unknown token, 400 for malformed impersonation headers, 403 for forbidden impersonation.
pub(super) fn authenticate(sim: &Sim, parts: &Parts, attributes: &Attributes) -> Result<User, Status> {
    let header = |name: &str| parts.headers.get(name).and_then(|value| value.to_str().ok());
    let user = front_proxy_user(sim, parts)
        .or_else(|| sim.with_users(|users| users.authenticate(header(AUTHORIZATION.as_str()))));
    let user = user.ok_or_else(|| Status::new(401, "Unauthorized", "Unauthorized"))?;
    let values = parts.headers.get_all("impersonate-group").iter();
    let groups: Vec<_> = values.filter_map(|value| value.to_str().ok()).map(str::to_owned).collect();
    let Some(name) = header("impersonate-user").filter(|name| !name.is_empty()) else {
        let is_incomplete = !groups.is_empty() || parts.headers.contains_key("impersonate-uid");
        return if is_incomplete { Err(missing_impersonated_user(&groups)) } else { Ok(user) };
    };
    if !user.is_master() {
        return Err(users::forbidden(&user, &attributes.with_verb_prefix("impersonate-on:user-info:")));
    }
    let mut impersonated = sim.with_users(|users| users.named(name)).unwrap_or_else(|| User::named(name));
    if !groups.is_empty() {
        impersonated.groups = groups;
    }
    Ok(impersonated)
}

/// The user named by a trusted front proxy's headers.
fn front_proxy_user(sim: &Sim, parts: &Parts) -> Option<User> {
    let ClientCertificate(certificate) = parts.extensions.get()?;
    if !sim.with_users(|users| users.is_front_proxy(certificate)) {
        return None;
    }
    let text = |value: &HeaderValue| value.to_str().ok().map(str::to_owned);
    let first = |name: &str| parts.headers.get(name).and_then(text).filter(|text| !text.is_empty());
    let name = first("x-remote-user")?;
    let mut user = sim.with_users(|users| users.named(&name)).unwrap_or_else(|| User::named(&name));
    user.groups = parts.headers.get_all("x-remote-group").iter().filter_map(text).collect();
    user.uid = first("x-remote-uid").unwrap_or_default();
    for (name, value) in &parts.headers {
        let Some(key) = name.as_str().strip_prefix("x-remote-extra-") else { continue };
        user.extra.entry(key.replace("%2f", "/")).or_default().extend(text(value));
    }
    Some(user)
}

fn missing_impersonated_user(groups: &[String]) -> Status {
    let groups: Vec<_> = groups.iter().map(|group| format!("{group:?}")).collect();
    Status::bad_request(format!(
        "requested &user.DefaultInfo{{Name:\"\", UID:\"\", Groups:[]string{{{}}}, \
         Extra:map[string][]string(nil)}} without impersonating a user name",
        groups.join(", ")
    ))
}

/// The authorization attributes of a request, which need not be valid.
pub(super) fn attributes(parts: &Parts, route: &Route, query: &Query) -> Attributes {
    let Route::Resource(target) = route else {
        let verb = parts.method.as_str().to_lowercase();
        return Attributes::Path { verb, path: parts.uri.path().to_owned() };
    };
    let is_watch = query.get("watch").is_some_and(|text| text != "0" && !text.eq_ignore_ascii_case("false"));
    let verb = match (parts.method.as_str(), target.name.is_some()) {
        ("GET" | "HEAD", _) if target.form == PathForm::Watch => "watch",
        ("GET" | "HEAD", true) => "get",
        ("GET" | "HEAD", false) if is_watch => "watch",
        ("GET" | "HEAD", false) => "list",
        ("POST", _) => "create",
        ("PUT", _) => "update",
        ("PATCH", _) => "patch",
        ("DELETE", true) => "delete",
        ("DELETE", false) => "deletecollection",
        _ => "",
    };
    let has_selectors =
        target.form == PathForm::Plain && ["list", "watch", "deletecollection"].contains(&verb);
    let named = reads::selected_name(query).filter(|_| ["list", "watch", "deletecollection"].contains(&verb));
    let own_namespace = (target.gvr.group.is_empty() && &*target.gvr.resource == "namespaces")
        .then(|| target.name.clone())
        .flatten();
    Attributes::Resource(ResourceAttributes {
        verb: verb.to_owned(),
        group: target.gvr.group.to_string(),
        resource: target.gvr.resource.to_string(),
        subresource: target.subresource.clone().unwrap_or_default(),
        namespace: target.namespace.clone().or(own_namespace).unwrap_or_default(),
        name: target.name.clone().or(named).unwrap_or_default(),
        fields: if has_selectors {
            ResourceAttributes::terms(query.get("fieldSelector").unwrap_or_default())
        } else {
            Vec::new()
        },
    })
}
