//! One entry of a profile's `requests`, and the HTTP request that it stands for.

use bytes::Bytes;
use http::Method;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::{Value, json};

use super::mapping::{Mapping, ProfileError};
use crate::client::{ApiRequest, media_types};
use crate::collection::{INITIAL_EVENTS, quote};

/// Each kind of request, and its keys besides those of the resource. `seletor` is kperf's spelling up to v0.3.4.
const KINDS: [(&str, &[&str]); 7] = [
    ("staleList", &["selector", "seletor", "fieldSelector", "limit"]),
    ("quorumList", &["selector", "seletor", "fieldSelector", "limit"]),
    ("watchList", &["selector", "seletor", "fieldSelector"]),
    ("staleGet", &["name"]),
    ("quorumGet", &["name"]),
    ("patch", &["name", "keySpaceSize", "patchType", "body"]),
    ("put", &["name", "keySpaceSize", "payloadSize"]),
];

/// The largest config map.
const MAX_PAYLOAD_BYTES: usize = 1 << 20;

pub(super) struct ProfileRequest {
    /// Requests that differ only in names and in the values of selectors have the same label, and share a row.
    pub(super) label: String,
    pub(super) shares: u32,
    pub(super) resource: String,
    pub(super) namespace: String,
    pub(super) verb: Verb,
    pub(super) is_stale: bool,
    collection: String,
    name: String,
    /// The number of suffixes that writes append to the name.
    key_space: u32,
    query: Vec<String>,
}

pub(super) enum Verb {
    List,
    WatchList,
    Get,
    Patch { media_type: &'static str, body: Bytes },
    Put { payload_bytes: usize },
}

impl ProfileRequest {
    pub(super) fn parse(mut entry: Mapping) -> Result<Self, ProfileError> {
        entry.allow(&[&KINDS.map(|(kind, _)| kind)[..], &["shares"]].concat())?;
        let shares = entry.take("shares")?;
        let mut found = None;
        for (kind, keys) in KINDS {
            let Some(fields) = entry.child(kind)? else { continue };
            fields.allow(&[&["group", "version", "resource", "namespace"], keys].concat())?;
            if found.is_some() {
                return Err(entry.error(kind, "an entry can have only one request"));
            }
            found = Some(Self::of_kind(kind, fields, shares)?);
        }
        found.ok_or_else(|| entry.error("shares", "expected a request beside it, such as staleList"))
    }

    fn of_kind(kind: &str, mut fields: Mapping, shares: u32) -> Result<Self, ProfileError> {
        let group: String = fields.take("group")?;
        let version = required(&mut fields, "version")?;
        let resource = required(&mut fields, "resource")?;
        let namespace: String = fields.take("namespace")?;
        let root = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", quote(&group)) };
        let scope =
            if namespace.is_empty() { String::new() } else { format!("/namespaces/{}", quote(&namespace)) };
        let collection = format!("{root}/{}{scope}/{}", quote(&version), quote(&resource));
        let verb = match kind {
            "staleList" | "quorumList" => Verb::List,
            "watchList" => Verb::WatchList,
            "patch" => patch(&mut fields)?,
            "put" if group.is_empty() && resource == "configmaps" => put(&mut fields)?,
            "put" => return Err(fields.error("resource", "put supports only configmaps")),
            _ => Verb::Get,
        };
        let is_collection = matches!(verb, Verb::List | Verb::WatchList);
        let mut request = Self {
            label: format!(
                "{kind} {resource}{}",
                if is_collection && !scope.is_empty() { " of a namespace" } else { "" }
            ),
            name: if is_collection { String::new() } else { required(&mut fields, "name")? },
            key_space: fields.take("keySpaceSize")?,
            is_stale: kind.starts_with("stale"),
            query: Vec::new(),
            shares,
            resource,
            namespace,
            verb,
            collection,
        };
        request.add_query(&mut fields)?;
        Ok(request)
    }

    fn add_query(&mut self, fields: &mut Mapping) -> Result<(), ProfileError> {
        for (key, subject) in [("selector", "label"), ("seletor", "label"), ("fieldSelector", "field")] {
            let selector: String = fields.take(key)?;
            if !selector.is_empty() {
                self.query.push(format!("{subject}Selector={}", quote(&selector)));
                self.label += &format!(" by {subject}");
            }
        }
        match fields.take::<u32>("limit")? {
            0 => {}
            _ if self.is_stale => {
                return Err(fields.error("limit", "a stale list has no pages; use quorumList"));
            }
            limit => {
                self.query.push(format!("limit={limit}"));
                self.label += &format!(" limit {limit}");
            }
        }
        if self.is_stale {
            self.query.push("resourceVersion=0".to_owned());
        }
        if let Verb::WatchList = self.verb {
            self.query.push(format!("watch=true&allowWatchBookmarks=true&{INITIAL_EVENTS}"));
        }
        Ok(())
    }

    pub(super) fn is_write(&self) -> bool {
        matches!(self.verb, Verb::Patch { .. } | Verb::Put { .. })
    }

    pub(super) fn is_list(&self) -> bool {
        matches!(self.verb, Verb::List)
    }

    /// The object's name for the next request; empty for a collection.
    pub(super) fn draw_name(&self) -> String {
        match self.key_space {
            0 => self.name.clone(),
            size => format!("{}-{}", self.name, rand::random_range(0..size)),
        }
    }

    pub(super) fn http(&self, name: &str, accept: &'static str) -> ApiRequest {
        let (method, body) = match &self.verb {
            Verb::List | Verb::WatchList | Verb::Get => (Method::GET, None),
            Verb::Patch { media_type, body } => (Method::PATCH, Some((*media_type, body.clone()))),
            Verb::Put { payload_bytes } => {
                let data = json!({"payload": Alphanumeric.sample_string(&mut rand::rng(), *payload_bytes)});
                let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}, "data": data});
                (Method::PUT, Some((media_types::JSON, object.to_string().into())))
            }
        };
        let mut path = self.collection.clone();
        for (separator, part) in [('/', quote(name)), ('?', self.query.join("&"))] {
            if !part.is_empty() {
                path = format!("{path}{separator}{part}");
            }
        }
        ApiRequest { method, path, accept, body }
    }
}

fn required(fields: &mut Mapping, key: &str) -> Result<String, ProfileError> {
    let value: String = fields.take(key)?;
    if value.is_empty() { Err(fields.error(key, "is required")) } else { Ok(value) }
}

fn patch(fields: &mut Mapping) -> Result<Verb, ProfileError> {
    let media_type = match fields.take::<String>("patchType")?.as_str() {
        "json" => "application/json-patch+json",
        "merge" => media_types::MERGE_PATCH,
        "strategic-merge" => "application/strategic-merge-patch+json",
        _ => return Err(fields.error("patchType", "expected json, merge or strategic-merge")),
    };
    let body = required(fields, "body")?;
    serde_json::from_str::<Value>(&body)
        .map_err(|error| fields.error("body", format!("is not JSON: {error}")))?;
    Ok(Verb::Patch { media_type, body: body.into() })
}

fn put(fields: &mut Mapping) -> Result<Verb, ProfileError> {
    match fields.take("payloadSize")? {
        payload_bytes @ 1..=MAX_PAYLOAD_BYTES => Ok(Verb::Put { payload_bytes }),
        _ => Err(fields.error("payloadSize", format!("must be from 1 to {MAX_PAYLOAD_BYTES}"))),
    }
}
