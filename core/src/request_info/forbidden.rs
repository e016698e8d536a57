//! Builds kube-apiserver's 403 from a request's attributes.

use super::RequestInfo;
use crate::go_text::quote;
use crate::resource::GroupResource;
use crate::status::{Details, Status};

impl Status {
    /// 403: `user` is not authorized for the request.
    pub fn forbidden(info: &RequestInfo, user: &str) -> Self {
        let user = quote(user);
        let verb = &info.verb;
        if !info.is_resource_request {
            let path = quote(&info.path);
            let message = format!("forbidden: User {user} cannot {verb} path {path}");
            return Self::new(403, "Forbidden", message).with_details(Details::default());
        }
        let resource =
            GroupResource { group: info.group.as_str().into(), resource: info.resource.as_str().into() };
        let slash = if info.subresource.is_empty() { "" } else { "/" };
        let scope = if info.namespace.is_empty() {
            "at the cluster scope".to_owned()
        } else {
            format!("in the namespace {}", quote(&info.namespace))
        };
        let name = if info.name.is_empty() { String::new() } else { format!(" \"{}\"", info.name) };
        let message = format!(
            "{resource}{name} is forbidden: User {user} cannot {verb} resource \"{}{slash}{}\" in API group \"{}\" {scope}",
            info.resource, info.subresource, info.group
        );
        Self::new(403, "Forbidden", message).with_details(Details::of(&resource, &info.name))
    }
}
