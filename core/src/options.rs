//! `ListOptions`: decoding from the query, then kube-apiserver's defaulting and validation, in its order.
//!
//! `resourceVersion` stays a string because kube-apiserver's special cases compare with the string `0`, and
//! `00` does not match them although it is the number 0.

mod intent;
mod time;
mod validation;

use crate::go_text::{NumberError, parse_i64};
use crate::query::Query;
use crate::selector::{
    FieldSelector, FieldSelectorError, FieldTable, FieldTerm, LabelSelector, LabelSelectorError,
};
use crate::shard_selector::{ShardSelector, ShardSelectorError};
use crate::status::Status;

pub use intent::{
    Continuation, Freshness, GetIntent, ListAt, ListIntent, ListScope, PageLimit, PathForm, WatchIntent,
};
pub use time::{DurationError, WatchTimeout, parse_nanoseconds, request_timeout};

const SHARD_SELECTOR: &str = "shardSelector";

/// The options of a list or watch request. [`ListOptions::validate`] applies the defaults.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ListOptions {
    /// `labelSelector`.
    pub label_selector: LabelSelector,
    /// `fieldSelector`, not yet checked against the resource's selectable fields.
    pub field_selector: FieldSelector,
    /// `watch`. A `/watch/` path is a watch even if this is false.
    pub watch: bool,
    /// `allowWatchBookmarks`.
    pub allow_watch_bookmarks: bool,
    /// `resourceVersion`, unparsed.
    pub resource_version: String,
    /// `resourceVersionMatch`, unparsed.
    pub resource_version_match: String,
    /// `timeoutSeconds`.
    pub timeout_seconds: Option<i64>,
    /// `limit`. Zero or less means no limit.
    pub limit: i64,
    /// `continue`, undecoded.
    pub continue_token: String,
    /// `sendInitialEvents`.
    pub send_initial_events: Option<bool>,
    shard_selector: ShardText,
}

/// The state of kube-apiserver's `WatchList` feature gate, which is on by default since 1.34.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchListGate {
    /// Watches may use `sendInitialEvents`.
    On,
    /// `sendInitialEvents` is rejected.
    Off,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum ShardText {
    #[default]
    Absent,
    Given(String),
    Undecodable,
}

/// A query that cannot be decoded as list options. The messages match kube-apiserver's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
enum DecodeError {
    #[error(transparent)]
    Number(#[from] NumberError),
    #[error(transparent)]
    Labels(#[from] LabelSelectorError),
    #[error(transparent)]
    Fields(#[from] FieldSelectorError),
}

impl ListOptions {
    /// Decodes the options. Returns 400 for an invalid number or selector, reporting numbers first regardless
    /// of their order in the query.
    ///
    /// If the query is [not UTF-8](Query::is_utf8), kube-apiserver decodes different options from it.
    pub fn decode(query: &Query) -> Result<Self, Status> {
        Self::decode_in_order(query).map_err(|error| Status::bad_request(error.to_string()))
    }

    /// Resolves the field selector against `table` and restricts it to `name`, the object named in the URL.
    /// Returns 400 for an unsupported field label, or else for a selector that does not require that name.
    pub fn field_terms(&self, table: &FieldTable, name: Option<&str>) -> Result<Vec<FieldTerm>, Status> {
        const NAME: &str = "metadata.name";
        let terms = table.resolve(&self.field_selector)?;
        match name {
            Some(name) if self.field_selector.is_everything() => {
                Ok(table.resolve(&FieldSelector::equals(NAME, name))?)
            }
            Some(name) if self.field_selector.exact(NAME) != Some(name) => {
                Err(Status::bad_request("fieldSelector metadata.name doesn't match requested name"))
            }
            Some(_) | None => Ok(terms),
        }
    }

    /// Parses the shard selector, if any. Returns 400 if it is invalid. That includes broken URL encoding,
    /// where kube-apiserver would drop the parameter and the client would receive every object.
    pub fn shard_selector(&self) -> Result<Option<ShardSelector>, Status> {
        match &self.shard_selector {
            ShardText::Absent => Ok(None),
            ShardText::Given(text) => ShardSelector::parse(text).map(Some).map_err(Status::from),
            ShardText::Undecodable => Err(ShardSelectorError::Undecodable.into()),
        }
    }

    /// Whether the request has a shard selector, valid or not.
    pub fn has_shard_selector(&self) -> bool {
        self.shard_selector != ShardText::Absent
    }

    fn decode_in_order(query: &Query) -> Result<Self, DecodeError> {
        let text = |name| query.get(name).unwrap_or_default();
        let boolean = |name| query.get(name).map(is_true);
        let mut options = Self {
            watch: boolean("watch").unwrap_or_default(),
            allow_watch_bookmarks: boolean("allowWatchBookmarks").unwrap_or_default(),
            resource_version: text("resourceVersion").to_owned(),
            resource_version_match: text("resourceVersionMatch").to_owned(),
            timeout_seconds: query.get("timeoutSeconds").map(parse_i64).transpose()?,
            limit: query.get("limit").map(parse_i64).transpose()?.unwrap_or_default(),
            continue_token: text("continue").to_owned(),
            send_initial_events: boolean("sendInitialEvents"),
            shard_selector: ShardText::of(query),
            ..Self::default()
        };
        options.label_selector = LabelSelector::parse(text("labelSelector"))?;
        options.field_selector = FieldSelector::parse(text("fieldSelector"))?;
        Ok(options)
    }
}

impl ShardText {
    fn of(query: &Query) -> Self {
        match query.get(SHARD_SELECTOR) {
            _ if query.drops(SHARD_SELECTOR) => Self::Undecodable,
            None | Some("") => Self::Absent,
            Some(text) => Self::Given(text.to_owned()),
        }
    }
}

/// Parses a boolean parameter. Only `0` and case-insensitive `false` are false; the empty string is true.
pub(crate) fn is_true(value: &str) -> bool {
    value != "0" && !value.eq_ignore_ascii_case("false")
}
