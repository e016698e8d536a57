//! Classifies requests by whether a mirror may serve them.
//!
//! If kube-apiserver's router could interpret a path differently from its authorizer, the request is
//! delegated upstream, which is always correct. That includes `namespaces//pods`: kube-apiserver serves it
//! across all namespaces, but only for a namespaced resource, and the path does not show whether it is one.

use std::fmt;

use super::{RequestInfo, Verb, split};
use crate::query::Query;

/// The form of a read request, as far as its path shows.
///
/// The caller must still check that the resource is mirrored and that its scope fits: a get of a namespaced
/// resource needs a namespace, and a cluster-scoped resource has none.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Shape {
    /// A list or watch, depending on the verb.
    Collection {
        /// `None` for all namespaces or a cluster-scoped resource.
        namespace: Option<String>,
    },
    /// A get of one object.
    Object {
        /// `None` for a cluster-scoped resource.
        namespace: Option<String>,
        /// The object's name.
        name: String,
    },
    /// A watch on the legacy `/watch/` path. Its options are validated as a list's.
    LegacyWatch {
        /// `None` for all namespaces or a cluster-scoped resource.
        namespace: Option<String>,
        /// The object's name, equivalent to a `metadata.name` field selector.
        name: Option<String>,
    },
    /// A request that must be delegated upstream.
    Other(UnservedReason),
}

/// The reason a mirror cannot serve a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum UnservedReason {
    /// A non-resource request, such as discovery, health or version.
    NoResource,
    /// The method is not GET.
    Method,
    /// A subresource, or the legacy `/proxy/` path.
    Subresource,
    /// The path has an empty or dot segment, or a byte that is invalid in names.
    UncleanPath,
    /// The path has a percent-encoded slash.
    EscapedSlash,
    /// The query is not UTF-8.
    UnreadableQuery,
}

/// Classifies a parsed request.
pub(super) fn classify(info: &RequestInfo, method: &str, query: &Query) -> Shape {
    if !info.is_resource_request {
        return Shape::Other(UnservedReason::NoResource);
    }
    if method != "GET" {
        return Shape::Other(UnservedReason::Method);
    }
    if !info.subresource.is_empty() || info.verb == Verb::Proxy {
        return Shape::Other(UnservedReason::Subresource);
    }
    if !query.is_utf8() {
        return Shape::Other(UnservedReason::UnreadableQuery);
    }
    of_segments(&split(&info.path)).filter(|_| !info.path.starts_with("//")).unwrap_or(UNCLEAN)
}

const UNCLEAN: Shape = Shape::Other(UnservedReason::UncleanPath);

fn of_segments(segments: &[&str]) -> Option<Shape> {
    let (is_core, rest) = match segments {
        ["api", version, rest @ ..] => (true, is_clean(version).then_some(rest)?),
        ["apis", group, version, rest @ ..] => {
            (false, (is_clean(group) && is_clean(version)).then_some(rest)?)
        }
        _ => return None,
    };
    match rest {
        ["watch", rest @ ..] => of_resource_path(is_core, rest).and_then(legacy),
        _ => of_resource_path(is_core, rest),
    }
}

fn of_resource_path(is_core: bool, segments: &[&str]) -> Option<Shape> {
    if !segments.iter().all(|segment| is_clean(segment)) {
        return None;
    }
    let owned = |text: &str| text.to_owned();
    match segments {
        // Other groups may define a `namespaces` resource, which kube-apiserver's router and authorizer parse
        // differently.
        ["namespaces"] | ["namespaces", _] if !is_core => None,
        ["namespaces", name] => Some(Shape::Object { namespace: None, name: owned(name) }),
        ["namespaces", namespace, _] => Some(Shape::Collection { namespace: Some(owned(namespace)) }),
        ["namespaces", namespace, _, name] => {
            Some(Shape::Object { namespace: Some(owned(namespace)), name: owned(name) })
        }
        [_] => Some(Shape::Collection { namespace: None }),
        [_, name] => Some(Shape::Object { namespace: None, name: owned(name) }),
        _ => None,
    }
}

fn legacy(shape: Shape) -> Option<Shape> {
    match shape {
        Shape::Collection { namespace } => Some(Shape::LegacyWatch { namespace, name: None }),
        Shape::Object { namespace, name } => Some(Shape::LegacyWatch { namespace, name: Some(name) }),
        Shape::LegacyWatch { .. } | Shape::Other(_) => None,
    }
}

/// Whether a segment is visible ASCII with no special meaning anywhere in kube-apiserver.
fn is_clean(segment: &str) -> bool {
    !matches!(segment, "" | "." | "..") && segment.bytes().all(|byte| byte.is_ascii_graphic() && byte != b'%')
}

impl UnservedReason {
    /// A short description for headers, logs and metric labels.
    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::NoResource => "no resource",
            Self::Method => "method",
            Self::Subresource => "subresource",
            Self::UncleanPath => "unclean path",
            Self::EscapedSlash => "escaped slash",
            Self::UnreadableQuery => "unreadable query",
        }
    }
}

impl fmt::Display for UnservedReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}
