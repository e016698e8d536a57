//! The shard prefix, `/shards/RESOURCES/I-of-N`, which shards a program through its server URL alone.
//!
//! The prefix only narrows a request: it adds a shard selector or forbids a write. Authorization, audit and
//! upstream see the remaining path.

#[cfg(test)]
mod tests;

use std::fmt::Debug;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use http::request::Parts;
use http::{HeaderMap, HeaderValue, Method, Uri, header};
use weir_core::options::ListOptions;
use weir_core::query::{self, Query};
use weir_core::request_info::{RequestInfo, Verb};
use weir_core::{GroupResource, HashRange, Status};

use crate::passthrough::asks_for_upgrade;

const ROOT: &str = "/shards";
const MAX_PARTS: u16 = 256;
/// The most names in a prefix. Each may be resolved for every list and watch.
const MAX_NAMES: usize = 64;
const REVIEW_GROUPS: [&str; 2] = ["authentication.k8s.io", "authorization.k8s.io"];

/// Resolves the resource names in a shard prefix.
pub trait ResourceNames: Debug + Send + Sync + 'static {
    /// The resources that a lower-case name stands for; none if it is unknown. An error is sent to the client.
    fn resolve<'a>(&'a self, name: &'a str) -> BoxFuture<'a, Result<Vec<GroupResource>, Status>>;
}

/// A list or watch of a collection, which the prefix filters if it names the resource.
#[derive(Debug)]
pub(crate) struct Collection {
    pub(crate) resource: GroupResource,
    pub(crate) is_watch: bool,
    query: Query,
    has_name: bool,
}

/// Whether a prefix names a resource.
#[derive(Debug)]
pub(crate) enum Naming {
    Named,
    Unnamed,
    /// It may be meant, so the client gets this error instead of every object.
    Unclear(Box<Status>),
}

/// A well-formed prefix.
#[derive(Debug)]
pub(crate) struct ShardPrefix {
    /// The prefix as the client wrote it.
    text: String,
    /// The resource names, in lower case.
    names: Vec<String>,
    index: u16,
    count: u16,
}

impl ShardPrefix {
    /// Removes the prefix from a request, once. A malformed one is left in place and gives 400.
    pub(crate) fn strip(parts: &mut Parts) -> Result<Option<Self>, Status> {
        let path = parts.uri.path();
        let Some(rest) = path.strip_prefix(ROOT).filter(|rest| rest.is_empty() || rest.starts_with('/'))
        else {
            return Ok(None);
        };
        let mut segments = rest.splitn(4, '/').skip(1);
        let names = parse_names(segments.next().unwrap_or_default())?;
        let (index, count) = parse_part(segments.next().unwrap_or_default())?;
        let remaining = segments.next();
        let text = path[..path.len() - remaining.map_or(0, |remaining| remaining.len() + 1)].to_owned();
        let query = parts.uri.query().map_or_default(|query| format!("?{query}"));
        let uri = format!("/{}{query}", remaining.unwrap_or_default()).parse::<Uri>();
        parts.uri = uri.map_err(|_| malformed("the rest is not a valid path"))?;
        Ok(Some(Self { text, names, index, count }))
    }

    /// Whether resolving the names would show something about the cluster.
    pub(crate) fn depends_on_cluster(&self, is_universal: fn(&str) -> bool) -> bool {
        !self.names.iter().all(|name| is_universal(name))
    }

    /// Whether one of the names stands for a resource. Without `names`, each is taken as `plural.group`.
    pub(crate) async fn naming(&self, resource: &GroupResource, names: Option<&dyn ResourceNames>) -> Naming {
        if self.names.iter().any(|name| GroupResource::parse(name) == *resource) {
            return Naming::Named;
        }
        let Some(names) = names else { return Naming::Unnamed };
        // Together, so that a name which waits for discovery does not delay one that matches.
        let mut lookups = FuturesUnordered::new();
        for name in &self.names {
            lookups.push(async move { (name, names.resolve(name).await) });
        }
        let mut unclear = None;
        while let Some((name, found)) = lookups.next().await {
            match found {
                Ok(found) if found.contains(resource) => return Naming::Named,
                _ if !may_mean(name, resource) => {}
                Ok(found) if found.is_empty() => unclear = Some(unknown_name(name, resource)),
                Ok(_) => {}
                Err(status) => unclear = Some(status),
            }
        }
        unclear.map(Box::new).map_or(Naming::Unnamed, Naming::Unclear)
    }

    /// Fails if discovery lacks a resource that one of the names may stand for once it is there, as a category does.
    pub(crate) async fn require_discovered(
        &self,
        resource: &GroupResource,
        names: &dyn ResourceNames,
        is_universal: fn(&str) -> bool,
    ) -> Result<(), Status> {
        let may_change = self.names.iter().any(|name| !is_universal(name) && may_mean(name, resource));
        // Nothing is added to the core group while an apiserver runs.
        if !may_change
            || resource.group.is_empty()
            || names.resolve(&resource.to_string()).await?.contains(resource)
        {
            return Ok(());
        }
        let message = format!(
            "{:?} is not in discovery yet, so weir cannot tell whether the shard prefix names it",
            resource.to_string()
        );
        Err(Status::too_many_requests(message, 5))
    }

    /// Fails if a resource has one of the names too, but another resource wins it. A new definition can take a name
    /// away, which must not end the filtering in silence.
    pub(crate) async fn require_unambiguous(
        &self,
        resource: &GroupResource,
        names: &dyn ResourceNames,
        is_universal: fn(&str) -> bool,
    ) -> Result<(), Status> {
        for name in &self.names {
            let (word, group) = name.split_once('.').unwrap_or((name.as_str(), ""));
            if is_universal(name) || resource.group.is_empty() || !resource.group.starts_with(group) {
                continue;
            }
            let qualified = format!("{word}.{}", resource.group);
            if names.resolve(&qualified).await?.contains(resource)
                && !names.resolve(name).await?.iter().any(|found| !group.is_empty() && &*found.group == group)
            {
                return Err(Status::bad_request(format!(
                    "invalid shard prefix: {name:?} is the name of several resources; add the group, as in {qualified:?}"
                )));
            }
        }
        Ok(())
    }

    /// Fails for a request that no prefix allows. Returns `None` for one that no prefix filters.
    pub(crate) fn collection(parts: &Parts) -> Result<Option<Collection>, Status> {
        let query = Query::parse(parts.uri.query().unwrap_or_default());
        let info = RequestInfo::parse(parts.method.as_str(), parts.uri.path(), &query)
            .map_err(|error| Status::bad_request(error.to_string()))?;
        if is_write(parts, &info) {
            return Err(Status::new(
                403,
                "Forbidden",
                "a shard prefix is read-only, because a controller that sees a part of its objects creates the rest \
                 again; shard a controller with weir's library (controllers/go or controllers/rust), or remove \
                 /shards/... from the server URL",
            ));
        }
        if is_ambiguous(&info) {
            return Err(Status::bad_request(
                "under a shard prefix, the path must have no empty or dot segment; remove any slash from the end of \
                 the server URL",
            ));
        }
        let is_collection = matches!(info.verb, Verb::List | Verb::Watch) && info.subresource.is_empty();
        Ok(is_collection.then(|| Collection {
            resource: info.group_version_resource().group_resource(),
            is_watch: info.verb == Verb::Watch,
            query,
            has_name: !info.name.is_empty(),
        }))
    }

    /// The query with which a mirror must serve a named collection, or `None` if the prefix does not filter it.
    pub(crate) fn filter(&self, parts: &Parts, collection: &Collection) -> Result<Option<Query>, Status> {
        let query = &collection.query;
        if query.drops("shardSelector") || query.get("shardSelector").is_some_and(|own| !own.is_empty()) {
            return Err(Status::bad_request(
                "the shard prefix already selects a part of this resource; remove shardSelector or the prefix",
            ));
        }
        // Filtering one name would make `kubectl wait --for=delete` report a live object as deleted.
        let selects_name = |options: ListOptions| options.field_selector.exact("metadata.name").is_some();
        if collection.has_name || ListOptions::decode(query).is_ok_and(selects_name) {
            return Ok(None);
        }
        let raw_query = parts.uri.query().unwrap_or_default();
        Ok(Some(Query::parse(&format!("shardSelector={}&{raw_query}", query::escape(&self.selector())))))
    }

    /// Keeps a client under the prefix when upstream redirects it to another path.
    pub(crate) fn restore_in_location(&self, headers: &mut HeaderMap) {
        let location = headers.get(header::LOCATION).and_then(|location| location.to_str().ok());
        let path = location.filter(|location| location.starts_with('/') && !location.starts_with("//"));
        if let Some(value) = path.and_then(|path| HeaderValue::try_from(format!("{}{path}", self.text)).ok())
        {
            headers.insert(header::LOCATION, value);
        }
    }

    fn selector(&self) -> String {
        let bound = |index: u16| u128::from(index) * HashRange::END / u128::from(self.count);
        format!(
            "shardRange(object.metadata.uid, '{:#018x}', '{:#018x}')",
            bound(self.index),
            bound(self.index + 1)
        )
    }
}

/// Whether a name could be meant for a resource, also with a slip in its first word or in its group. Only a name with
/// the group of a custom resource, which has a dot, rules anything out.
fn may_mean(name: &str, resource: &GroupResource) -> bool {
    let Some((word, group)) = name.split_once('.') else { return true };
    // The first label may be a version.
    let Some((label, rest)) = group.split_once('.') else { return true };
    resource.resource.starts_with(word)
        || resource.group.split('.').next() == Some(label)
        || resource.group.starts_with(rest)
}

fn unknown_name(name: &str, resource: &GroupResource) -> Status {
    Status::bad_request(format!(
        "invalid shard prefix: the apiserver serves no resource {name:?}, which may be meant for {:?}; \
         `kubectl api-resources` lists the names",
        resource.to_string()
    ))
}

fn parse_names(segment: &str) -> Result<Vec<String>, Status> {
    // Some clients escape the commas.
    let segment = segment.to_ascii_lowercase().replace("%2c", ",");
    let names: Vec<_> = segment.splitn(MAX_NAMES + 1, ',').map(str::to_owned).collect();
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'-');
    if names.len() > MAX_NAMES {
        return Err(malformed(&format!("it names more than {MAX_NAMES} resources")));
    }
    if let Some(name) = names.iter().find(|name| name.is_empty() || !name.bytes().all(is_name_byte)) {
        return Err(malformed(&format!("{name:?} is not a resource name")));
    }
    Ok(names)
}

/// Parses `I-of-N` into the index and the count.
fn parse_part(segment: &str) -> Result<(u16, u16), Status> {
    // `parse` would accept a sign.
    let number = |text: &str| text.parse::<u16>().ok().filter(|_| !text.starts_with('+'));
    match segment.split_once("-of-").and_then(|(index, count)| number(index).zip(number(count))) {
        None => Err(malformed(&format!("{segment:?} is not a part"))),
        Some((_, count)) if count == 0 || count > MAX_PARTS => {
            Err(malformed(&format!("the number of parts is {count}, but must be 1 to {MAX_PARTS}")))
        }
        Some((index, count)) if index >= count => Err(malformed(&format!(
            "the index {index} is out of range: {count} parts are 0 to {}",
            count - 1
        ))),
        Some(part) => Ok(part),
    }
}

fn malformed(fault: &str) -> Status {
    Status::bad_request(format!(
        "invalid shard prefix: {fault}; expected /shards/RESOURCES/I-of-N, as in /shards/pods,deployments.apps/2-of-4"
    ))
}

/// A GET can run a command too, over WebSocket, so an upgrade counts unless it reads a watch or a log.
fn is_write(parts: &Parts, info: &RequestInfo) -> bool {
    let subresource = info.subresource.as_str();
    let is_review = info.verb == Verb::Create && REVIEW_GROUPS.contains(&info.group.as_str());
    let is_read = matches!(parts.method, Method::GET | Method::HEAD | Method::OPTIONS);
    let is_tunnel = matches!(subresource, "exec" | "attach" | "portforward")
        || (asks_for_upgrade(parts) && (info.verb == Verb::Proxy || !matches!(subresource, "" | "log")));
    is_tunnel || !(is_read || is_review)
}

/// Whether a gateway that normalizes paths could turn the request into another one. The path behind a `proxy`
/// subresource belongs to a workload, and may have empty segments.
fn is_ambiguous(info: &RequestInfo) -> bool {
    info.path.split('/').any(|segment| matches!(segment, "." | ".."))
        || (info.path.contains("//") && info.subresource != "proxy")
}
