//! List and get handlers: map request options to the revision to read.
//!
//! `resourceVersion` is compared as a string first: `00` parses as 0 but does not mean "any version".

use std::num::IntErrorKind;

use weir_core::continue_token::{ContinueToken, TokenVersion};
use weir_core::options::{InvalidOption, ListOptions};
use weir_core::query::Query;
use weir_core::selector::{CustomFields, FieldSelector, FieldTable};
use weir_core::{ResourceVersion, Status};

use super::format::{ResponseFormat, View};
use super::request::ResourceRequest;
use super::response::Reply;
use super::route::PathForm;
use crate::fault::Effect;
use crate::object::StoreKey;
use crate::read::{AnyState, ListQuery, ListVersion};
use crate::selection::Selection;

/// List or watch options, after the validation that kube-apiserver does before reading storage.
pub(super) struct ValidatedOptions {
    pub(super) list: ListOptions,
    pub(super) selection: Selection,
    pub(super) form: ResponseFormat,
    pub(super) is_watch: bool,
}

impl ValidatedOptions {
    /// Parses and validates the options of a collection request.
    ///
    /// # Errors
    ///
    /// 400, 406 or 422, in kube-apiserver's order.
    pub(super) fn read(request: &ResourceRequest) -> Result<Self, Status> {
        let inner = &request.inner;
        let form = ResponseFormat::negotiate(&inner.parts.headers, &inner.query, &request.info)?;
        let mut list = ListOptions::decode(&inner.query)?;
        list.validate().map_err(|error| Status::new(422, "Invalid", error.to_string()))?;
        check_fields(request, &list.field_selector)?;
        if let Some(name) = &request.target.name {
            list.field_selector = selector_for_name(&list.field_selector, name)?;
        }
        let is_watch = list.watch || request.target.form == PathForm::Watch;
        let selection =
            Selection { labels: list.label_selector.clone(), fields: list.field_selector.clone() };
        Ok(Self { list, selection, form, is_watch })
    }

    /// The namespace from the path or, for an all-namespaces request, from the field selector.
    pub(super) fn namespace(&self, request: &ResourceRequest) -> Option<String> {
        let selected = || self.selection.fields.exact("metadata.namespace").map(str::to_owned);
        let is_narrowed = request.info.is_namespaced() && request.target.namespace.is_none();
        request.target.namespace.clone().or_else(|| if is_narrowed { selected() } else { None })
    }
}

/// Serves a list.
pub(super) async fn list(request: &ResourceRequest, options: ValidatedOptions) -> Result<Reply, Status> {
    if options.form.view == View::Metadata {
        let object = go_type(request, "List");
        let text =
            format!("you requested PartialObjectMetadata, but the requested object is a list (*{object})");
        return Err(Status::new(406, "NotAcceptable", text));
    }
    let head = request.inner.sim.lock_cluster(|cluster| cluster.log().head());
    let (version, start) = list_version(&options.list, head)?;
    let query = ListQuery {
        resource: request.resource,
        namespace: options.namespace(request),
        limit: usize::try_from(options.list.limit).ok().filter(|limit| *limit > 0),
        selection: options.selection,
        version,
        start,
    };
    let id = request.inner.id;
    let mut page = request.inner.retry_until_ready(|cluster, wait| cluster.list(id, &query, wait)).await?;

    page.has_unknown_fields = request
        .inner
        .sim
        .lock_cluster(|cluster| cluster.rules(id).take_one("list", Some(request.resource), Effect::SayMore));
    Ok(Reply::json(200, options.form.list(&request.info, &page)))
}

/// Serves a get.
pub(super) async fn get(request: &ResourceRequest) -> Result<Reply, Status> {
    let inner = &request.inner;
    let form = ResponseFormat::negotiate(&inner.parts.headers, &inner.query, &request.info)?;
    if request.target.subresource.as_deref().is_some_and(|subresource| subresource != "status") {
        return Err(crate::errors::no_such_resource());
    }
    let version = match inner.query.get("resourceVersion").unwrap_or_default() {
        "" => ListVersion::Direct,
        "0" => ListVersion::Any,
        text => {
            ListVersion::NotOlderThan(parse_version(text).map_err(|message| bad_version(request, message))?)
        }
    };
    if inner.query.get("export").is_some_and(|text| ["1", "t", "T", "TRUE", "true", "True"].contains(&text)) {
        let text = "the export parameter, deprecated since v1.14, is no longer supported";
        return Err(Status::bad_request(text));
    }
    let key = StoreKey::new(
        request.target.namespace.as_deref(),
        request.target.name.as_deref().unwrap_or_default(),
    );

    let object = inner
        .retry_until_ready(|cluster, wait| {
            cluster.get_object(inner.id, request.resource, &key, version, wait)
        })
        .await?;
    if form.view == View::MetadataList {
        let object = go_type(request, "");
        let text = format!(
            "you requested PartialObjectMetadataList, but the requested object is not a list (*{object})"
        );
        return Err(Status::new(406, "NotAcceptable", text));
    }
    Ok(Reply::json(200, form.object(&object)))
}

/// The error for a get with a malformed resourceVersion: 500 from the watch cache, 400 from storage.
fn bad_version(request: &ResourceRequest, message: String) -> Status {
    if request.info.is_cached() {
        Status::new(500, "", message)
    } else {
        Status::bad_request(format!("invalid resource version: {message}"))
    }
}

/// The name of kube-apiserver's Go type, which appears in some error messages.
fn go_type(request: &ResourceRequest, suffix: &str) -> String {
    let group = request.info.gvr.group.split('.').next().unwrap_or_default();
    match (request.info.is_custom(), group) {
        (true, _) => format!("unstructured.Unstructured{suffix}"),
        (false, "") => format!("core.{}{suffix}", request.info.kind),
        (false, group) => format!("{group}.{}{suffix}", request.info.kind),
    }
}

/// Parses a resourceVersion as the storage layer does.
///
/// # Errors
///
/// kube-apiserver's error message.
pub(super) fn parse_version(text: &str) -> Result<ResourceVersion, String> {
    let number = match text.as_bytes() {
        [b'+' | b'-', ..] => None,
        _ => Some(text.parse::<u64>()),
    };
    let error = match number {
        Some(Ok(number)) => return Ok(ResourceVersion::new(number)),
        Some(Err(error)) if *error.kind() == IntErrorKind::PosOverflow => "value out of range",
        Some(Err(_)) | None => "invalid syntax",
    };
    Err(format!("resourceVersion: Invalid value: \"{text}\": strconv.ParseUint: parsing \"{text}\": {error}"))
}

/// The `metadata.name` that the field selector requires, if the options can be decoded.
pub(super) fn selected_name(query: &Query) -> Option<String> {
    let options = ListOptions::decode(query).ok()?;
    options.field_selector.exact("metadata.name").map(str::to_owned)
}

/// The revision that a list requests, and the key to start from.
fn list_version(options: &ListOptions, head: ResourceVersion) -> Result<(ListVersion, String), Status> {
    let text = &*options.resource_version;
    if !options.continue_token.is_empty() {
        let ContinueToken { rv, start } =
            ContinueToken::decode(&options.continue_token).map_err(InvalidOption::from)?;
        let any = match text {
            "" => AnyState::NotAsked,
            "0" => AnyState::Asked,
            _ => {
                let message = "specifying resource version is not allowed when using continue";
                return Err(Status::bad_request(message));
            }
        };
        let version = match (rv, any) {
            (TokenVersion::At(at), any) => ListVersion::Token { at, any },
            (TokenVersion::Latest, AnyState::NotAsked) => ListVersion::Consistent(head),
            (TokenVersion::Latest, AnyState::Asked) => ListVersion::Any,
        };
        return Ok((version, start));
    }
    if text.is_empty() {
        return Ok((ListVersion::Consistent(head), String::new()));
    }
    let rv = parse_version(text)
        .map_err(|message| Status::bad_request(format!("invalid resource version: {message}")))?;
    let version = match (&*options.resource_version_match, options.limit > 0) {
        ("Exact", _) => ListVersion::Exact(rv),
        ("", true) if text != "0" && rv.is_zero() => ListVersion::Direct,
        ("", true) if text != "0" => ListVersion::Exact(rv),
        _ if rv.is_zero() => ListVersion::Any,
        _ => ListVersion::NotOlderThan(rv),
    };
    Ok((version, String::new()))
}

/// The field selector for a path that names an object. An explicit selector must require the same name.
fn selector_for_name(selector: &FieldSelector, name: &str) -> Result<FieldSelector, Status> {
    const NAME: &str = "metadata.name";
    if selector.is_everything() {
        return Ok(FieldSelector::equals(NAME, name));
    }
    let is_same = selector.exact(NAME) == Some(name);
    let error = || Status::bad_request("fieldSelector metadata.name doesn't match requested name");
    is_same.then(|| selector.clone()).ok_or_else(error)
}

/// Rejects field labels that the resource does not support.
fn check_fields(request: &ResourceRequest, selector: &FieldSelector) -> Result<(), InvalidOption> {
    let info = &request.info;
    let custom = info.is_custom().then(|| CustomFields {
        is_namespaced: info.is_namespaced(),
        json_paths: info.selectable.iter().map(|path| format!(".{path}")).collect(),
    });
    FieldTable::of(&info.gvr, custom.as_ref()).resolve(selector).map(drop).map_err(InvalidOption::from)
}
