//! Continue tokens in kube-apiserver's format, so that a token survives a restart and works on any proxy and
//! upstream.
//!
//! A token holds only a resourceVersion and a start key. It is not bound to a selector, limit or namespace,
//! so do not assume that it came from the list it is used with.
//!
//! Decoding is stricter than Go's, which also takes unknown, repeated and differently capitalized keys. No server
//! writes such a token.

#[cfg(test)]
mod tests;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;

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

/// A continue token that weir cannot decode.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("invalid continue token; send metadata.continue of the previous page unchanged")]
pub struct TokenError;

/// The JSON in a token.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Fields {
    v: String,
    rv: i64,
    start: String,
}

impl ContinueToken {
    /// A token that continues after `key`, which is relative to the list.
    pub fn after(key: &str, rv: ResourceVersion) -> Self {
        Self { rv: TokenVersion::At(rv), start: format!("{key}\0") }
    }

    /// Decodes the `continue` parameter. Line breaks are skipped, as kube-apiserver does.
    pub fn decode(token: &str) -> Result<Self, TokenError> {
        let json = URL_SAFE_NO_PAD.decode(token.replace(['\r', '\n'], "")).map_err(|_| TokenError)?;
        // serde would also read the fields from an array.
        if !json.starts_with(b"{") {
            return Err(TokenError);
        }
        let fields: Fields = serde_json::from_slice(&json).map_err(|_| TokenError)?;
        let start = fields.start.strip_prefix('/').unwrap_or(&fields.start);
        if fields.v != FORMAT || fields.start.is_empty() || !is_clean(start) {
            return Err(TokenError);
        }
        let rv = match fields.rv {
            0 => return Err(TokenError),
            1.. => TokenVersion::At(ResourceVersion::new(fields.rv.unsigned_abs())),
            _ => TokenVersion::Latest,
        };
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
        URL_SAFE_NO_PAD.encode(json)
    }
}

/// Whether Go's `path.Clean` leaves `/` + `start` unchanged. Any other key could escape the list's key prefix.
fn is_clean(start: &str) -> bool {
    start.is_empty() || start.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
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
