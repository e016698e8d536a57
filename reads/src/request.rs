//! Parses a client request into a read: its resource, target, options and response encoding.

mod understood;

use http::request::Parts;
use http::{Uri, header};
use weir_core::accept::{
    self, Encoding, MetaVersion, NegotiatedFormat, NegotiationRequest, ReadVerb, Transform,
};
use weir_core::continue_token::ContinueToken;
use weir_core::mirror::{Format, Representation};
use weir_core::options::{Freshness, GetIntent, ListOptions, PathForm};
use weir_core::query::Query;
use weir_core::request_info::{RequestInfo, RequestInfoError, Shape, Verb};
use weir_core::resource::Family;
use weir_core::selector::FieldSelector;
use weir_core::{GroupVersionResource, KindFacts, MirrorId, Status, table};

use crate::pass::Pass;

/// The longest path, and the longest value in a field selector, of a read that a mirror serves. Both become keys
/// of tables that outlive the request. A group, a version, a resource, a namespace and a name together rarely
/// have a quarter of this length.
const MAX_NAME_BYTES: usize = 1_024;

/// A request that a mirror may be able to serve.
#[derive(Debug)]
pub struct ReadRequest {
    /// The authorization attributes.
    pub info: RequestInfo,
    /// The query parameters.
    pub query: Query,
    /// The resource to read.
    pub resource: GroupVersionResource,
    /// The collection or object to read.
    pub target: Target,
}

/// The extension of a request whose WebSocket handshake the server can complete, and of the response if it is a watch.
#[derive(Clone, Copy, Debug)]
pub struct WebSocketWatch;

/// The target of a read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// A list or watch.
    Collection {
        /// One namespace, or all.
        namespace: Option<String>,
        /// The object name in a legacy `/watch/` path.
        name: Option<String>,
        /// Whether the path is a legacy `/watch/` path.
        path: PathForm,
    },
    /// A get.
    Object {
        /// Its namespace, if it has one.
        namespace: Option<String>,
        /// Its name.
        name: String,
    },
}

/// The verb of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadKind {
    /// Reads one object.
    Get,
    /// Reads a collection.
    List,
    /// Watches a collection.
    Watch,
}

/// The encoding of a response from a mirror.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ResponseFormat {
    /// The representation of the mirror to read.
    pub representation: Representation,
    /// Whether JSON is indented.
    pub is_pretty: bool,
}

/// The mirror that would serve a read, and the encoding of the response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorChoice {
    /// The mirror.
    pub id: MirrorId,
    /// The encoding of the response.
    pub format: ResponseFormat,
}

impl ReadRequest {
    /// Parses a request. `Err` is the reason to pass it through if no mirror could serve it. Of the requests that
    /// ask for a protocol upgrade, only a [`WebSocketWatch`] is a read.
    pub fn parse(parts: &Parts, is_upgrade: bool) -> Result<Self, Pass> {
        if !is_upgrade {
            return Self::parse_read(parts);
        }
        if parts.extensions.get::<WebSocketWatch>().is_none() {
            return Err(Pass::Upgrade);
        }
        Self::parse_read(parts).ok().filter(Self::is_watch).ok_or(Pass::Upgrade)
    }

    fn parse_read(parts: &Parts) -> Result<Self, Pass> {
        let query = Query::parse(parts.uri.query().unwrap_or_default());
        let info = RequestInfo::parse(parts.method.as_str(), parts.uri.path(), &query);
        let info = info.map_err(|error: RequestInfoError| {
            tracing::debug!(%error, "cannot parse the request");
            Pass::NotARead
        })?;
        let target = match info.shape.clone() {
            Shape::Collection { namespace } => {
                Target::Collection { namespace, name: None, path: PathForm::Plain }
            }
            Shape::LegacyWatch { namespace, name } => {
                Target::Collection { namespace, name, path: PathForm::Watch }
            }
            Shape::Object { namespace, name } => Target::Object { namespace, name },
            Shape::Other(_) => return Err(Pass::NotARead),
        };
        if info.path.len() > MAX_NAME_BYTES || query.get("fieldSelector").is_some_and(has_overlong_value) {
            return Err(Pass::Options);
        }
        let resource = info.group_version_resource();
        // Upstream serves no such version, and a shard node would take `v1+table` for the mirror of Tables.
        if resource.version.contains('+') {
            return Err(Pass::NotMirrored);
        }
        Ok(Self { resource, info, query, target })
    }

    /// Whether a list or watch has a non-empty `shardSelector`, valid or not. Gets never do, because upstream
    /// ignores list options there.
    pub fn has_shard_selector(&self) -> bool {
        let is_list = !matches!(self.target, Target::Object { .. });
        let has_value = self.query.get("shardSelector").is_some_and(|value| !value.is_empty());
        is_list && (has_value || self.query.drops("shardSelector"))
    }

    /// The 410 for a compacted revision. For a paginated list, it includes a token that continues at the
    /// latest revision.
    pub fn too_old(&self) -> Status {
        let token = self.query.get("continue").and_then(|token| ContinueToken::decode(token).ok());
        token.map_or_else(Status::list_too_old, |token| Status::expired_token(&token.start))
    }

    /// Whether it is a watch.
    pub fn is_watch(&self) -> bool {
        self.info.verb == Verb::Watch
    }

    /// The verb of the read.
    pub fn kind(&self) -> ReadKind {
        match self.target {
            Target::Object { .. } => ReadKind::Get,
            Target::Collection { .. } if self.is_watch() => ReadKind::Watch,
            Target::Collection { .. } => ReadKind::List,
        }
    }

    /// The options of a list or watch, with their defaults. `None` if they are invalid.
    pub fn valid_options(&self) -> Option<ListOptions> {
        let mut options = ListOptions::decode(&self.query).ok()?;
        options.validate().ok()?;
        Some(options)
    }

    /// Whether it lists or watches the whole resource, or asks for its first page.
    pub fn reads_everything(&self) -> bool {
        let is_unset = |name| self.query.get(name).is_none_or(str::is_empty);
        matches!(self.target, Target::Collection { namespace: None, name: None, .. })
            && ["labelSelector", "fieldSelector", "continue"].into_iter().all(is_unset)
    }

    /// The ways in which the requested kind differs from others.
    pub fn kind_facts(&self) -> KindFacts {
        self.resource.kind_facts()
    }

    /// Whether the objects of a mirror have the fields by which it selects.
    pub fn can_select_in(&self, id: &MirrorId) -> bool {
        id.representation.has_fields() || !self.selects_beyond_metadata()
    }

    /// Whether a list or watch selects by a field other than the name and the namespace.
    fn selects_beyond_metadata(&self) -> bool {
        let is_metadata = |label: &str| matches!(label, "metadata.name" | "metadata.namespace");
        self.kind() != ReadKind::Get
            && self.valid_options().is_some_and(|options| {
                !options.field_selector.requirements().iter().all(|term| is_metadata(&term.label))
            })
    }

    /// Whether a get must be consistent.
    pub fn needs_proof(&self) -> bool {
        GetIntent::of(&self.query) == GetIntent::Point(Freshness::Consistent)
    }

    /// Negotiates the response encoding. `None` if no mirror of objects or metadata can provide it.
    pub fn negotiate(&self, parts: &Parts, family: Family) -> Option<ResponseFormat> {
        let verb = match self.kind() {
            ReadKind::Get => ReadVerb::Get,
            ReadKind::List => ReadVerb::List,
            ReadKind::Watch => ReadVerb::Watch,
        };
        let inputs = negotiation_inputs(parts, &self.query)?;
        let NegotiatedFormat { encoding, transform } = accept::negotiate(&inputs, verb, family).ok()?;
        let (format, is_pretty) = match encoding {
            Encoding::Json => (Format::Json, false),
            Encoding::PrettyJson => (Format::Json, true),
            Encoding::Protobuf => (Format::Protobuf, false),
            Encoding::Yaml => return None,
        };
        let representation = match (transform, verb) {
            (Transform::None, _) => Representation::Objects(format),
            (Transform::PartialObjectMetadataList(MetaVersion::V1), ReadVerb::List)
            | (Transform::PartialObjectMetadata(MetaVersion::V1), ReadVerb::Get | ReadVerb::Watch) => {
                Representation::Metadata(format)
            }
            _ => return None,
        };
        Some(ResponseFormat { representation, is_pretty })
    }

    /// Like [`Self::negotiate`], for a family that may be unknown. It is then taken to be built in, which makes
    /// a request for protobuf try that mirror, unless only a custom resource could satisfy the request.
    pub fn negotiate_or_guess(&self, parts: &Parts, family: Option<Family>) -> Option<ResponseFormat> {
        match family {
            Some(family) => self.negotiate(parts, family),
            None => self.negotiate(parts, Family::BuiltIn).or_else(|| self.negotiate(parts, Family::Custom)),
        }
    }

    /// Chooses the mirror for the request's `Accept` header. `None` if no mirror can provide the response.
    pub fn choose_mirror(&self, parts: &Parts, family: Option<Family>) -> Option<MirrorChoice> {
        match self.negotiate_or_guess(parts, family) {
            Some(format) => Some(MirrorChoice { id: self.mirror_id(format), format }),
            None => self.choose_table_mirror(parts),
        }
    }

    /// A Table mirror serves lists and watches of `meta.k8s.io/v1` Tables in JSON, with metadata in the rows.
    fn choose_table_mirror(&self, parts: &Parts) -> Option<MirrorChoice> {
        let verb = match self.kind() {
            ReadKind::Get => return None,
            ReadKind::List => ReadVerb::List,
            ReadKind::Watch => ReadVerb::Watch,
        };
        let id = table::mirror_of(&self.resource)?;
        let inputs = negotiation_inputs(parts, &self.query)?;
        let NegotiatedFormat { encoding, transform } =
            accept::negotiate(&inputs, verb, Family::BuiltIn).ok()?;
        // Upstream reads its option to omit the column definitions from a parameter named `-`.
        let has_default_options =
            matches!(self.query.get("includeObject"), None | Some("" | "Metadata")) && !self.query.has("-");
        let is_served = transform == Transform::Table(MetaVersion::V1)
            && matches!(encoding, Encoding::Json | Encoding::PrettyJson)
            && has_default_options;
        let format =
            ResponseFormat { representation: id.representation, is_pretty: encoding == Encoding::PrettyJson };
        is_served.then_some(MirrorChoice { id, format })
    }

    /// The ID of the mirror that serves `format`.
    pub fn mirror_id(&self, format: ResponseFormat) -> MirrorId {
        self.resource.clone().mirrored_as(format.representation)
    }
}

fn has_overlong_value(field_selector: &str) -> bool {
    field_selector.len() > MAX_NAME_BYTES
        && FieldSelector::parse(field_selector).is_ok_and(|selector| {
            selector.requirements().iter().any(|term| term.value.len() > MAX_NAME_BYTES)
        })
}

/// The inputs to content negotiation. `None` if a header is not visible ASCII, which upstream may still
/// accept.
pub fn negotiation_inputs<'a>(parts: &'a Parts, query: &'a Query) -> Option<NegotiationRequest<'a>> {
    let text = |name| parts.headers.get(name).map(|value| value.to_str()).transpose().ok();
    Some(NegotiationRequest {
        accept: text(header::ACCEPT)?,
        user_agent: text(header::USER_AGENT)?,
        raw_query: parts.uri.query().unwrap_or_default(),
        query,
    })
}

/// Removes shard selectors from the query. Returns false if the remainder is not a valid URI.
pub fn remove_shard_selector(parts: &mut Parts) -> bool {
    let Some(query) = parts.uri.query() else { return true };
    let is_kept = |pair: &&str| !has_shard_selector(&Query::parse(pair)) && !pair.contains("shardSelector");
    let query = query.split('&').filter(is_kept).collect::<Vec<_>>().join("&");
    let Ok(uri) = format!("{}?{query}", parts.uri.path()).parse::<Uri>() else { return false };
    parts.uri = uri;
    true
}

fn has_shard_selector(query: &Query) -> bool {
    query.has("shardSelector") || query.drops("shardSelector")
}

/// The 406 for a shard selector on a request that weir cannot serve from a mirror.
pub fn shard_selector_not_acceptable(reason: &str) -> Status {
    Status::new(406, "NotAcceptable", format!("shardSelector cannot be honoured here: {reason}"))
}
