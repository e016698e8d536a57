//! Parses a request's method, path and query like kube-apiserver's `RequestInfoFactory`.
//!
//! This is the only request parser: authorization, the mirror lookup and the upstream request all use its
//! result. kube-apiserver parses a path differently for authorization and for routing. [`Shape`] admits only
//! requests on which both agree; all others are delegated upstream.

mod shape;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::fmt;

use smallvec::SmallVec;

use crate::options::{ListOptions, is_true};
use crate::query::{Query, is_well_escaped};
use crate::resource::GroupVersionResource;
pub use shape::{Shape, UnservedReason};

/// The request attributes that kube-apiserver's authorizers see. Absent attributes are empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestInfo {
    /// The percent-decoded path. It may contain slashes that were escaped.
    pub path: String,
    /// Whether the request is for an API resource. If not, only `path`, `verb` and possibly `api_prefix` are
    /// set.
    pub is_resource_request: bool,
    /// The API verb.
    pub verb: Verb,
    /// `api` or `apis`.
    pub api_prefix: String,
    /// The API group, or empty for the core group.
    pub group: String,
    /// The API version.
    pub version: String,
    /// The namespace. For a request on a Namespace object, this is that object's name.
    pub namespace: String,
    /// The plural resource name.
    pub resource: String,
    /// The subresource, for example `log`.
    pub subresource: String,
    /// The object's name, from the path or from `fieldSelector=metadata.name=…`.
    pub name: String,
    /// The unparsed `fieldSelector` of a list, watch or deletecollection. Always `None` for a `/watch/` path.
    pub field_selector: Option<String>,
    /// The unparsed `labelSelector` of a list, watch or deletecollection. Always `None` for a `/watch/` path.
    pub label_selector: Option<String>,
    /// Whether and how a mirror can serve the request.
    pub shape: Shape,
}

/// An API verb, as used in RBAC rules.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Verb {
    /// Read one object.
    Get,
    /// Read a collection.
    List,
    /// Watch a collection.
    Watch,
    /// POST.
    Create,
    /// PUT.
    Update,
    /// PATCH.
    Patch,
    /// Delete one object.
    Delete,
    /// Delete a collection.
    DeleteCollection,
    /// The legacy `/proxy/` path prefix.
    Proxy,
    /// Any other method on a resource. The verb is empty.
    None,
    /// The lowercase method of a non-resource request.
    Method(String),
}

/// A request path that cannot be parsed. kube-apiserver rejects it too, except for `NotUtf8`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestInfoError {
    /// A `%` is not followed by two hex digits.
    #[error("the path has an invalid percent escape")]
    BadEscape,
    /// The decoded path is not UTF-8. kube-apiserver accepts such a path.
    #[error("the path is not UTF-8")]
    NotUtf8,
    /// The path ends after `watch` or `proxy`.
    #[error("the path names no resource")]
    NoResource,
}

impl RequestInfo {
    /// Parses a request. `raw_path` is the undecoded path, without the query.
    pub fn parse(method: &str, raw_path: &str, query: &Query) -> Result<Self, RequestInfoError> {
        let path = decode(raw_path)?;
        let mut info = Self::of_path(method, &path)?;
        if info.is_resource_request {
            info.read_query(query);
        }
        info.shape = shape::classify(&info, method, query);
        if path.len() != raw_path.len() && path.matches('/').count() != raw_path.matches('/').count() {
            info.shape = Shape::Other(UnservedReason::EscapedSlash);
        }
        Ok(info)
    }

    /// The requested group, version and resource.
    pub fn group_version_resource(&self) -> GroupVersionResource {
        GroupVersionResource::new(&self.group, &self.version, &self.resource)
    }

    fn of_path(method: &str, path: &str) -> Result<Self, RequestInfoError> {
        let mut info = Self::unknown(method, path);
        let parts = split(path);
        let (prefix, rest) = match parts.split_first() {
            Some((prefix @ (&"api" | &"apis"), rest)) if rest.len() >= 2 => (*prefix, rest),
            _ => return Ok(info),
        };
        info.api_prefix = prefix.to_owned();
        let rest = match (prefix, rest) {
            ("apis", [group, rest @ ..]) if rest.len() >= 2 => {
                info.group = (*group).to_owned();
                rest
            }
            ("apis", _) => return Ok(info),
            _ => rest,
        };
        info.is_resource_request = true;
        info.version = rest[0].to_owned();
        let (verb, rest) = special_verb(&rest[1..])?;
        info.verb = verb.unwrap_or_else(|| Verb::of_method(method));
        info.read_resource(rest);
        Ok(info)
    }

    /// The attributes of a non-resource request.
    fn unknown(method: &str, path: &str) -> Self {
        Self {
            path: path.to_owned(),
            is_resource_request: false,
            verb: Verb::Method(method.to_lowercase()),
            api_prefix: String::new(),
            group: String::new(),
            version: String::new(),
            namespace: String::new(),
            resource: String::new(),
            subresource: String::new(),
            name: String::new(),
            field_selector: None,
            label_selector: None,
            shape: Shape::Other(UnservedReason::NoResource),
        }
    }

    /// Parses `[namespaces/NAMESPACE/]RESOURCE[/NAME[/SUBRESOURCE…]]`.
    fn read_resource(&mut self, parts: &[&str]) {
        let mut parts = parts;
        if let ["namespaces", namespace, rest @ ..] = parts {
            self.namespace = (*namespace).to_owned();
            if rest.first().is_some_and(|next| !matches!(*next, "status" | "finalize")) {
                parts = rest;
            }
        }
        let part = |index: usize| parts.get(index).map_or_else(String::new, |part| (*part).to_owned());
        self.resource = part(0);
        self.name = part(1);
        if self.verb != Verb::Proxy {
            self.subresource = part(2);
        }
    }

    /// Refines the verb, name and selectors of a collection request, which is one without a name in its path.
    fn read_query(&mut self, query: &Query) {
        if self.verb == Verb::Watch {
            // A `/watch/` path. Not all such watches honor selectors, so selectors must not grant access.
            return;
        }
        if self.name.is_empty() && self.verb == Verb::Get {
            self.verb = if query.get("watch").is_some_and(is_true) { Verb::Watch } else { Verb::List };
            // If the options are invalid, kube-apiserver keeps only `watch`.
            let selector = ListOptions::decode(query).map_or_default(|options| options.field_selector);
            let name = selector.exact("metadata.name").filter(|name| is_path_segment(name));
            self.name = name.unwrap_or_default().to_owned();
        }
        if self.name.is_empty() && self.verb == Verb::Delete {
            self.verb = Verb::DeleteCollection;
        }
        if matches!(self.verb, Verb::List | Verb::Watch | Verb::DeleteCollection) {
            self.field_selector = query.get("fieldSelector").map(str::to_owned);
            self.label_selector = query.get("labelSelector").map(str::to_owned);
        }
    }
}

/// Whether kube-apiserver accepts `name` as a path segment.
fn is_path_segment(name: &str) -> bool {
    name != "." && name != ".." && !name.contains(['/', '%'])
}

/// Strips a leading `watch` or `proxy` segment, which overrides the method's verb.
fn special_verb<'p, 'a>(parts: &'p [&'a str]) -> Result<(Option<Verb>, &'p [&'a str]), RequestInfoError> {
    let verb = match parts.first() {
        Some(&"watch") => Verb::Watch,
        Some(&"proxy") => Verb::Proxy,
        _ => return Ok((None, parts)),
    };
    if parts.len() < 2 { Err(RequestInfoError::NoResource) } else { Ok((Some(verb), &parts[1..])) }
}

/// Splits a path into segments, ignoring leading and trailing slashes.
fn split(path: &str) -> SmallVec<&str, 8> {
    let path = path.trim_matches('/');
    if path.is_empty() { SmallVec::new() } else { path.split('/').collect() }
}

fn decode(raw: &str) -> Result<Cow<'_, str>, RequestInfoError> {
    if !is_well_escaped(raw) {
        return Err(RequestInfoError::BadEscape);
    }
    let decoded = percent_encoding::percent_decode_str(raw).decode_utf8();
    decoded.map_err(|_| RequestInfoError::NotUtf8)
}

impl Verb {
    /// The verb as written in RBAC rules.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Get => "get",
            Self::List => "list",
            Self::Watch => "watch",
            Self::Create => "create",
            Self::Update => "update",
            Self::Patch => "patch",
            Self::Delete => "delete",
            Self::DeleteCollection => "deletecollection",
            Self::Proxy => "proxy",
            Self::None => "",
            Self::Method(method) => method,
        }
    }

    /// Maps a case-sensitive HTTP method to its verb for a single object.
    fn of_method(method: &str) -> Self {
        match method {
            "GET" | "HEAD" => Self::Get,
            "POST" => Self::Create,
            "PUT" => Self::Update,
            "PATCH" => Self::Patch,
            "DELETE" => Self::Delete,
            _ => Self::None,
        }
    }
}

impl fmt::Display for Verb {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
