//! `ListOptions`: decoding from the query, then kube-apiserver's defaulting and validation.
//!
//! `resourceVersion` stays a string because kube-apiserver's special cases compare with the string `0`, and
//! `00` does not match them although it is the number 0.

mod intent;
mod time;
mod validation;

use std::str::FromStr;

use crate::continue_token::TokenError;
use crate::query::Query;
use crate::selector::{
    FieldLabelError, FieldSelector, FieldSelectorError, FieldTable, FieldTerm, LabelSelector,
    LabelSelectorError,
};
use crate::shard_selector::{ShardSelector, ShardSelectorError};
use crate::status::Status;

pub use intent::{Freshness, GetIntent, ListAt, ListIntent, ListScope, PageLimit, PathForm, WatchIntent};
pub use time::{WatchTimeout, parse_nanoseconds, request_timeout};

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

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum ShardText {
    #[default]
    Absent,
    Given(String),
    Undecodable,
}

/// An option that weir declines. The messages are weir's own, for the reads that it cannot leave to kube-apiserver.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidOption {
    /// The parameter with this name has a value that is not a number in its range.
    #[error("invalid {0} {1:?}; expected a decimal integer in the parameter's range")]
    Number(&'static str, String),
    /// `timeout` is not a duration.
    #[error("invalid timeout {0:?}; expected a duration such as 30s")]
    Timeout(String),
    /// `labelSelector` cannot be parsed.
    #[error(transparent)]
    Labels(#[from] LabelSelectorError),
    /// `fieldSelector` cannot be parsed.
    #[error(transparent)]
    Fields(#[from] FieldSelectorError),
    /// `fieldSelector` names a field that is not selectable.
    #[error(transparent)]
    FieldLabel(#[from] FieldLabelError),
    /// `shardSelector` cannot be parsed.
    #[error("invalid shard selector: {0}")]
    Shard(#[from] ShardSelectorError),
    /// `continue` cannot be decoded.
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The options break this rule.
    #[error("invalid options: {0}")]
    Combination(&'static str),
}

impl ListOptions {
    /// Decodes the options. Fails for an invalid number, label selector or field selector.
    ///
    /// If the query is [not UTF-8](Query::is_utf8), kube-apiserver decodes different options from it.
    pub fn decode(query: &Query) -> Result<Self, InvalidOption> {
        let text = |name| query.get(name).unwrap_or_default();
        let boolean = |name| query.get(name).map(is_true);
        let number = |name| query.get(name).map(|text| parse_number(name, text)).transpose();
        Ok(Self {
            label_selector: LabelSelector::parse(text("labelSelector"))?,
            field_selector: FieldSelector::parse(text("fieldSelector"))?,
            watch: boolean("watch").unwrap_or_default(),
            allow_watch_bookmarks: boolean("allowWatchBookmarks").unwrap_or_default(),
            resource_version: text("resourceVersion").to_owned(),
            resource_version_match: text("resourceVersionMatch").to_owned(),
            timeout_seconds: number("timeoutSeconds")?,
            limit: number("limit")?.unwrap_or_default(),
            continue_token: text("continue").to_owned(),
            send_initial_events: boolean("sendInitialEvents"),
            shard_selector: ShardText::of(query),
        })
    }

    /// Resolves the field selector against `table` and restricts it to `name`, the object named in the URL.
    /// Fails for a field that is not selectable, and for a selector that does not require that name.
    pub fn field_terms(
        &self,
        table: &FieldTable,
        name: Option<&str>,
    ) -> Result<Vec<FieldTerm>, InvalidOption> {
        const NAME: &str = "metadata.name";
        let terms = table.resolve(&self.field_selector)?;
        match name {
            Some(name) if self.field_selector.is_everything() => {
                Ok(table.resolve(&FieldSelector::equals(NAME, name))?)
            }
            Some(name) if self.field_selector.exact(NAME) != Some(name) => {
                Err(InvalidOption::Combination("fieldSelector must select the metadata.name in the path"))
            }
            Some(_) | None => Ok(terms),
        }
    }

    /// Parses the shard selector, if any. Also fails for broken URL encoding, where kube-apiserver would drop
    /// the parameter and the client would receive every object.
    pub fn shard_selector(&self) -> Result<Option<ShardSelector>, InvalidOption> {
        match &self.shard_selector {
            ShardText::Absent => Ok(None),
            ShardText::Given(text) => Ok(Some(ShardSelector::parse(text)?)),
            ShardText::Undecodable => Err(ShardSelectorError::Undecodable.into()),
        }
    }

    /// Whether the request has a shard selector, valid or not.
    pub fn has_shard_selector(&self) -> bool {
        self.shard_selector != ShardText::Absent
    }
}

impl From<InvalidOption> for Status {
    fn from(error: InvalidOption) -> Self {
        Self::bad_request(error.to_string())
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

fn parse_number<T: FromStr>(name: &'static str, text: &str) -> Result<T, InvalidOption> {
    text.parse().map_err(|_| InvalidOption::Number(name, text.to_owned()))
}

/// Parses a boolean parameter. Only `0` and case-insensitive `false` are false; the empty string is true.
pub(crate) fn is_true(value: &str) -> bool {
    value != "0" && !value.eq_ignore_ascii_case("false")
}
