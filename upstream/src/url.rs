//! Parses the URL of a server or proxy as Go's clients do.

use http::Uri;
use percent_encoding::percent_decode_str;

/// A URL with a host.
pub(crate) struct Url {
    /// The scheme, host, port and path. Without a scheme in the text, it is `http`.
    pub(crate) uri: Uri,
    pub(crate) has_scheme: bool,
    /// The decoded user name and password.
    pub(crate) userinfo: Option<(String, String)>,
}

impl Url {
    /// Parses `[SCHEME://][USER[:PASSWORD]@]HOST[:PORT][/PATH]`, and drops a query or fragment.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (scheme, rest) = text.split_once("://").unwrap_or(("http", text));
        let rest = rest.split(['?', '#']).next()?;
        let (authority, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
        let (userinfo, address) = authority.rsplit_once('@').unwrap_or(("", authority));
        let address = address.strip_suffix(':').unwrap_or(address);
        let uri: Uri = format!("{}://{address}{path}", scheme.to_ascii_lowercase()).parse().ok()?;
        let host = uri.host().filter(|host| !host.is_empty())?;
        // `Uri` takes a port that is out of range for no port.
        if host != address && uri.port().is_none() {
            return None;
        }
        let decode = |part: &str| percent_decode_str(part).decode_utf8_lossy().into_owned();
        let (user, password) = userinfo.split_once(':').unwrap_or((userinfo, ""));
        let userinfo = (!userinfo.is_empty()).then(|| (decode(user), decode(password)));
        Some(Self { uri, has_scheme: text.contains("://"), userinfo })
    }
}

/// A URL's host without the brackets of an IPv6 address.
pub(crate) fn unbracketed(host: &str) -> &str {
    host.trim_start_matches('[').trim_end_matches(']')
}
