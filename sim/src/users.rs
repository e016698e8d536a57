//! Users and permissions of the simulated apiserver: bearer tokens, front proxies and RBAC-like rules.
//!
//! A rule without namespaces applies in all namespaces and at cluster scope. Members of `system:masters` are
//! allowed everything.

use std::collections::{BTreeMap, HashMap};

use weir_core::Status;
use weir_core::selector::FieldSelector;
use weir_core::status::Details;

/// A user and their permissions.
#[derive(Debug, Clone, Default)]
pub struct User {
    /// The name.
    pub name: String,
    /// The uid.
    pub uid: String,
    /// The groups. `system:authenticated` is implied for every authenticated user.
    pub groups: Vec<String>,
    /// Extra attributes.
    pub extra: BTreeMap<String, Vec<String>>,
    /// The permissions.
    pub rights: Vec<PolicyRule>,
}

/// A permission rule. `*` matches any verb, group, resource or namespace.
#[derive(Debug, Clone, Default)]
pub struct PolicyRule {
    /// Verbs: `get`, `list`, `watch`, `create` …
    pub verbs: Vec<String>,
    /// API groups; the empty string is the core group.
    pub groups: Vec<String>,
    /// Plurals, `plural/subresource` for subresources.
    pub resources: Vec<String>,
    /// Namespaces; empty means all, and cluster scope.
    pub namespaces: Vec<String>,
    /// Object names; empty means all.
    pub names: Vec<String>,
    /// Terms that the request's field selector must contain, such as `spec.nodeName=node-1`; empty means any
    /// request.
    pub selecting: Vec<String>,
}

/// Users by token.
#[derive(Debug, Clone, Default)]
pub struct Users {
    by_token: HashMap<String, User>,
    front_proxies: Vec<Vec<u8>>,
}

/// Authorization attributes of a request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Attributes {
    /// A resource request.
    Resource(ResourceAttributes),
    /// A non-resource request.
    Path {
        /// The method in lower case.
        verb: String,
        /// The path.
        path: String,
    },
}

/// Authorization attributes of a resource request. Unset attributes are empty strings.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ResourceAttributes {
    /// The verb.
    pub(crate) verb: String,
    /// The API group.
    pub(crate) group: String,
    /// The plural.
    pub(crate) resource: String,
    /// The subresource.
    pub(crate) subresource: String,
    /// The namespace.
    pub(crate) namespace: String,
    /// The object's name.
    pub(crate) name: String,
    /// The field selector's terms, for verbs whose authorization may depend on them.
    pub(crate) fields: Vec<String>,
}

impl User {
    /// A member of `system:masters`.
    pub fn admin(name: &str) -> Self {
        Self { groups: vec!["system:masters".to_owned()], ..Self::named(name) }
    }

    /// A user without permissions.
    pub fn named(name: &str) -> Self {
        Self { name: name.to_owned(), uid: format!("uid-{name}"), ..Self::default() }
    }

    /// The user for requests without credentials.
    pub(crate) fn anonymous() -> Self {
        Self {
            name: "system:anonymous".to_owned(),
            groups: vec!["system:unauthenticated".to_owned()],
            ..Self::default()
        }
    }

    /// Adds a permission.
    #[must_use]
    pub fn with_rule(mut self, rule: PolicyRule) -> Self {
        self.rights.push(rule);
        self
    }

    pub(crate) fn is_anonymous(&self) -> bool {
        self.name == "system:anonymous"
    }

    /// All groups, in the order in which a review shows them.
    pub(crate) fn all_groups(&self) -> Vec<String> {
        let mut groups = self.groups.clone();
        let is_listed = groups.iter().any(|group| group == "system:authenticated");
        if !self.is_anonymous() && !is_listed {
            groups.push("system:authenticated".to_owned());
        }
        groups
    }

    /// Whether this user is in `system:masters`.
    pub(crate) fn is_master(&self) -> bool {
        self.groups.iter().any(|group| group == "system:masters")
    }

    /// Whether this user is authorized for `attributes`.
    pub(crate) fn is_allowed(&self, attributes: &Attributes) -> bool {
        if self.is_master() {
            return true;
        }
        match attributes {
            Attributes::Path { verb, path } => verb == "get" && self.may_read_path(path),
            Attributes::Resource(attributes) => {
                let is_review =
                    ["selfsubjectreviews", "selfsubjectaccessreviews"].contains(&&*attributes.resource);
                let is_basic = is_review && attributes.verb == "create" && !self.is_anonymous();
                is_basic || self.rights.iter().any(|rule| rule.covers(attributes))
            }
        }
    }

    fn may_read_path(&self, path: &str) -> bool {
        let is_public = ["/healthz", "/livez", "/readyz", "/version", "/version/"].contains(&path);
        let is_discovery = ["/api", "/apis", "/openapi"]
            .iter()
            .any(|root| path == *root || path.starts_with(&format!("{root}/")));
        is_public || (is_discovery && !self.is_anonymous())
    }
}

impl Attributes {
    /// The verb.
    pub(crate) fn verb(&self) -> &str {
        match self {
            Self::Resource(attributes) => &attributes.verb,
            Self::Path { verb, .. } => verb,
        }
    }

    /// Returns a copy with `prefix` prepended to the verb.
    pub(crate) fn with_verb_prefix(&self, prefix: &str) -> Self {
        let mut prefixed = self.clone();
        match &mut prefixed {
            Self::Resource(attributes) => attributes.verb.insert_str(0, prefix),
            Self::Path { verb, .. } => verb.insert_str(0, prefix),
        }
        prefixed
    }
}

impl PolicyRule {
    /// Allows `verbs` on `resources` of `group`, cluster-wide.
    pub fn new(verbs: &[&str], group: &str, resources: &[&str]) -> Self {
        let owned = |texts: &[&str]| texts.iter().map(|text| (*text).to_owned()).collect();
        Self { verbs: owned(verbs), groups: owned(&[group]), resources: owned(resources), ..Self::default() }
    }

    /// Restricts the rule to a namespace. Repeat to allow several.
    #[must_use]
    pub fn in_namespace(mut self, namespace: &str) -> Self {
        self.namespaces.push(namespace.to_owned());
        self
    }

    /// Restricts the rule to an object name. Repeat to allow several.
    #[must_use]
    pub fn named(mut self, name: &str) -> Self {
        self.names.push(name.to_owned());
        self
    }

    /// Restricts the rule to requests whose field selector contains `term`, as for a kubelet's own pods.
    #[must_use]
    pub fn selecting(mut self, term: &str) -> Self {
        self.selecting.push(term.to_owned());
        self
    }

    fn covers(&self, attributes: &ResourceAttributes) -> bool {
        let has = |list: &[String], value: &str| list.iter().any(|own| own == "*" || own == value);
        let resource = match &*attributes.subresource {
            "" => attributes.resource.clone(),
            subresource => format!("{}/{subresource}", attributes.resource),
        };
        has(&self.verbs, &attributes.verb)
            && has(&self.groups, &attributes.group)
            && has(&self.resources, &resource)
            && (self.namespaces.is_empty() || has(&self.namespaces, &attributes.namespace))
            && (self.names.is_empty() || self.names.contains(&attributes.name))
            && self.selecting.iter().all(|term| attributes.fields.contains(term))
    }
}

impl ResourceAttributes {
    /// The terms of a field selector; empty if it cannot be parsed.
    pub(crate) fn terms(selector: &str) -> Vec<String> {
        let selector = FieldSelector::parse(selector).unwrap_or_default();
        selector.requirements().iter().map(ToString::to_string).collect()
    }
}

impl Users {
    /// Maps a token to a user, replacing any earlier mapping.
    pub fn set(&mut self, token: &str, user: User) {
        self.by_token.insert(token.to_owned(), user);
    }

    /// Trusts the identity headers of clients that present this certificate (DER).
    pub fn trust_front_proxy(&mut self, certificate: &[u8]) {
        self.front_proxies.push(certificate.to_vec());
    }

    /// Removes all trusted front proxies.
    pub fn distrust_front_proxies(&mut self) {
        self.front_proxies.clear();
    }

    /// Whether this certificate belongs to a trusted front proxy.
    pub(crate) fn is_front_proxy(&self, certificate: &[u8]) -> bool {
        self.front_proxies.iter().any(|trusted| trusted == certificate)
    }

    /// Revokes a token.
    pub fn revoke(&mut self, token: &str) {
        self.by_token.remove(token);
    }

    /// Looks up a user with a token by name.
    pub(crate) fn named(&self, name: &str) -> Option<User> {
        self.by_token.values().find(|user| user.name == name).cloned()
    }

    /// Authenticates an `Authorization` header: anonymous without a bearer token, `None` for an unknown
    /// token.
    pub(crate) fn authenticate(&self, authorization: Option<&str>) -> Option<User> {
        let bearer = authorization.and_then(|text| {
            let mut words = text.trim().split(' ');
            let is_bearer = words.next()?.eq_ignore_ascii_case("bearer");
            words.next().filter(|token| is_bearer && !token.is_empty())
        });
        bearer.map_or_else(|| Some(User::anonymous()), |token| self.by_token.get(token).cloned())
    }
}

/// 403 with kube-apiserver's message.
pub(crate) fn forbidden(user: &User, attributes: &Attributes) -> Status {
    let forbidden_status =
        |message: String, details| Status::new(403, "Forbidden", message).with_details(details);
    let attributes = match attributes {
        Attributes::Path { verb, path } => {
            let message = format!("forbidden: User \"{}\" cannot {verb} path \"{path}\"", user.name);
            return forbidden_status(message, Details::default());
        }
        Attributes::Resource(attributes) => attributes,
    };
    let ResourceAttributes { verb, group, resource, subresource, namespace, name, fields: _ } = attributes;
    let dotted = if group.is_empty() { resource.clone() } else { format!("{resource}.{group}") };
    let object = if name.is_empty() { dotted } else { format!("{dotted} \"{name}\"") };
    let full = if subresource.is_empty() { resource.clone() } else { format!("{resource}/{subresource}") };
    let scope = if namespace.is_empty() {
        "at the cluster scope".to_owned()
    } else {
        format!("in the namespace \"{namespace}\"")
    };
    let message = format!(
        "{object} is forbidden: User \"{}\" cannot {verb} resource \"{full}\" in API group \"{group}\" {scope}",
        user.name
    );
    let details = Details {
        name: name.clone().into(),
        group: group.clone().into(),
        kind: resource.clone().into(),
        ..Details::default()
    };
    forbidden_status(message, details)
}
