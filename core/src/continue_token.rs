//! Continue tokens in kube-apiserver's format, so that a token survives a restart and works on any proxy and
//! upstream.
//!
//! A token holds only a resourceVersion and a start key. It is not bound to a selector, limit or namespace,
//! so do not assume that it came from the list it is used with.

mod base64_url;
mod go_json;
#[cfg(test)]
mod tests;

use crate::resource_version::ResourceVersion;
use crate::status::{Status, to_go_json};

const FORMAT: &str = "meta.k8s.io/v1";

const EXPIRED_TOKEN: &str = "The provided continue parameter is too old to display a consistent list result. You can \
    start a new list without the continue parameter, or use the continue token in this response to retrieve the \
    remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were \
    created, modified, or deleted between the time the first chunk was returned and now may show up in the list.";

/// The position at which a paginated list continues.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ContinueToken {
    /// The resourceVersion to list at.
    pub rv: TokenVersion,
    /// The inclusive lower bound of the remaining keys, without a leading slash: the previous object's key
    /// plus a NUL byte, or empty to start at the beginning. It is relative to the list: `namespace/name`
    /// across all namespaces, `name` within one.
    pub start: String,
}

/// The resourceVersion in a continue token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum TokenVersion {
    /// The resourceVersion of the first page.
    At(ResourceVersion),
    /// The latest state, which may be inconsistent with earlier pages.
    Latest,
}

/// How the start key is written. kube-apiserver accepts both forms and may switch between pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeySpelling {
    /// With a leading slash, as the watch cache writes it.
    Slash,
    /// Without a leading slash, as in lists served from etcd and in tokens that replace an expired one.
    Bare,
}

/// An invalid continue token. The messages match kube-apiserver's.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The token is not unpadded URL-safe base64.
    #[error("illegal base64 data at input byte {at}")]
    Base64 {
        /// The offset of the invalid byte.
        at: usize,
    },
    /// The JSON is malformed or has the wrong types.
    #[error(transparent)]
    Json(#[from] GoJsonError),
    /// The token's format version is unknown.
    #[error("server does not recognize this encoded version {0}")]
    Format(String),
    /// The resourceVersion is missing or 0.
    #[error("incorrect encoded start resourceVersion (version {FORMAT})")]
    NoVersion,
    /// The start key is missing or empty.
    #[error("encoded start key empty (version {FORMAT})")]
    NoStart,
    /// The start key is not a clean path, so it could escape the list's key prefix.
    #[error("{0}")]
    Unclean(String),
}

pub use go_json::GoJsonError;

impl ContinueToken {
    /// A token that continues after `key`, which is relative to the list.
    pub fn after(key: &str, rv: ResourceVersion) -> Self {
        Self { rv: TokenVersion::At(rv), start: format!("{key}\0") }
    }

    /// Decodes the `continue` parameter. Returns kube-apiserver's 400 if it is invalid.
    pub fn decode(token: &str) -> Result<Self, Status> {
        Self::read(token).map_err(Status::from)
    }

    /// Decodes a token, returning a typed error.
    pub fn read(token: &str) -> Result<Self, TokenError> {
        let json = base64_url::decode(token.as_bytes()).map_err(|at| TokenError::Base64 { at })?;
        let fields = go_json::Fields::read(&json)?;
        if fields.format != FORMAT {
            return Err(TokenError::Format(fields.format));
        }
        let rv = match fields.rv {
            0 => return Err(TokenError::NoVersion),
            1.. => TokenVersion::At(ResourceVersion::new(fields.rv.unsigned_abs())),
            _ => TokenVersion::Latest,
        };
        if fields.start.is_empty() {
            return Err(TokenError::NoStart);
        }
        let start = fields.start.strip_prefix('/').unwrap_or(&fields.start);
        if !is_clean(start) {
            return Err(TokenError::Unclean(fields.start));
        }
        Ok(Self { rv, start: start.to_owned() })
    }

    /// Encodes the token as a value for `metadata.continue`.
    pub fn encode(&self, spelling: KeySpelling) -> String {
        let Self { rv, start } = self;
        let slash = match spelling {
            KeySpelling::Slash => "/",
            KeySpelling::Bare => "",
        };
        let version = match rv {
            TokenVersion::At(rv) => rv.to_string(),
            TokenVersion::Latest => "-1".to_owned(),
        };
        let start = to_go_json(&format!("{slash}{start}"));
        let json = format!("{{\"v\":\"{FORMAT}\",\"rv\":{version},\"start\":{start}}}");
        base64_url::encode(json.as_bytes())
    }
}

/// Whether Go's `path.Clean` leaves `/` + `start` unchanged.
fn is_clean(start: &str) -> bool {
    start.is_empty() || start.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
}

impl From<TokenError> for Status {
    fn from(error: TokenError) -> Self {
        Self::bad_request(format!("invalid continue token: continue key is not valid: {error}"))
    }
}

impl Status {
    /// 410: a continue token has expired. The status carries a new token that continues in the latest state
    /// at `start`, the old token's start key.
    pub fn expired_token(start: &str) -> Self {
        let token = ContinueToken { rv: TokenVersion::Latest, start: start.to_owned() };
        let continue_token = Some(token.encode(KeySpelling::Bare));
        Self { continue_token, ..Self::new(410, "Expired", EXPIRED_TOKEN) }
    }
}
