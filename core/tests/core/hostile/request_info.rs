//! Fuzz check for request parsing.

use weir_core::query::Query;
use weir_core::request_info::{RequestInfo, Shape};

/// Parses `input` as `METHOD TARGET`. If a mirror may serve it, the path rebuilt from its `Shape` must parse
/// to the same attributes.
pub(crate) fn check(input: &[u8]) {
    let Ok(line) = std::str::from_utf8(input) else { return };
    let (method, target) = line.split_once(' ').unwrap_or(("GET", line));
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    let query = Query::parse(query);
    let Ok(info) = RequestInfo::parse(method, path, &query) else { return };
    let Some(canonical) = canonical(&info) else { return };
    let is_clean = canonical[1..].split('/').all(|segment| !["", ".", ".."].contains(&segment));
    assert!(is_clean, "{line:?} is served although its path is ambiguous");
    let reparsed = RequestInfo::parse(method, &canonical, &query);
    assert_eq!(reparsed, Ok(RequestInfo { path: canonical, ..info }), "{line:?}");
}

/// Rebuilds the path from the request's `Shape`. Returns `None` if the request is delegated upstream.
fn canonical(info: &RequestInfo) -> Option<String> {
    let base = if info.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", info.group) };
    let base = format!("{base}/{}", info.version);
    let inside = |namespace: &Option<String>| {
        namespace.as_ref().map_or(String::new(), |name| format!("/namespaces/{name}"))
    };
    let resource = &info.resource;
    match &info.shape {
        Shape::Collection { namespace } => Some(format!("{base}{}/{resource}", inside(namespace))),
        Shape::Object { namespace, name } => Some(format!("{base}{}/{resource}/{name}", inside(namespace))),
        Shape::LegacyWatch { namespace, name } => {
            let name = name.as_ref().map_or(String::new(), |name| format!("/{name}"));
            Some(format!("{base}/watch{}/{resource}{name}", inside(namespace)))
        }
        Shape::Other(_) => None,
    }
}
