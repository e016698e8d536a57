//! The request headers in which a front proxy identifies the user. Upstream may be configured with custom
//! names, and with several for each header. weir sets the first name, and strips all of them from clients'
//! requests.
//!
//! The names are not read from the ConfigMap `extension-apiserver-authentication`. That would need another
//! permission, and a missing name would go unnoticed.

use http::{HeaderMap, HeaderName, HeaderValue, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

/// The header names, as in upstream's `--requestheader-*` flags. No list is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestHeaders {
    /// Headers for the user name.
    pub user: Vec<HeaderName>,
    /// Headers for the groups, one group per header line.
    pub group: Vec<HeaderName>,
    /// Headers for the uid.
    pub uid: Vec<HeaderName>,
    /// Prefixes of the headers for extra attributes; the rest of the name is the key.
    pub extra_prefix: Vec<HeaderName>,
}

/// An authenticated user, encoded as header values.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RemoteUser {
    name: HeaderValue,
    groups: Vec<HeaderValue>,
    uid: Option<HeaderValue>,
    extra: Vec<(String, HeaderValue)>,
}

/// The user name, a group or another attribute cannot be represented exactly in a header.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the user cannot be represented in request headers")]
pub struct InvalidRemoteUser;

/// The characters to percent-encode in a header name; upstream decodes them.
pub(crate) const ESCAPED_IN_NAMES: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');

/// The default prefix, which is stripped from clients' requests whatever upstream is configured with.
const DEFAULT_PREFIX: &str = "x-remote-";

impl Default for RequestHeaders {
    fn default() -> Self {
        let one = |name| vec![HeaderName::from_static(name)];
        Self {
            user: one("x-remote-user"),
            group: one("x-remote-group"),
            uid: one("x-remote-uid"),
            extra_prefix: one("x-remote-extra-"),
        }
    }
}

impl RequestHeaders {
    /// Removes front-proxy headers, in every spelling that a server might treat as equivalent.
    pub fn remove_claims(&self, headers: &mut HeaderMap) {
        let claims: Vec<HeaderName> = headers.keys().filter(|name| self.is_claim(name)).cloned().collect();
        for name in claims {
            headers.remove(name);
        }
    }

    fn is_claim(&self, name: &HeaderName) -> bool {
        let name = name.as_str();
        let mut exact = self.user.iter().chain(&self.group).chain(&self.uid).map(HeaderName::as_str);
        let mut prefixes = self.extra_prefix.iter().map(HeaderName::as_str);
        has_prefix(name, DEFAULT_PREFIX)
            || exact.any(|claim| claim.len() == name.len() && has_prefix(name, claim))
            || prefixes.any(|prefix| has_prefix(name, prefix))
    }

    /// Whether the headers name a user.
    pub(crate) fn has_user(&self, headers: &HeaderMap) -> bool {
        let first = self.user.first().and_then(|name| headers.get(name));
        first.is_some_and(|user| !user.is_empty())
    }
}

/// Whether a header name has a prefix, treating `_` and `.` as `-`.
fn has_prefix(name: &str, prefix: &str) -> bool {
    let normalize = |byte| if matches!(byte, b'_' | b'.') { b'-' } else { byte };
    name.len() >= prefix.len()
        && name.bytes().map(normalize).zip(prefix.bytes().map(normalize)).all(|(a, b)| a == b)
}

impl RemoteUser {
    /// Creates a user with the given name.
    pub fn new(name: &str) -> Result<Self, InvalidRemoteUser> {
        Ok(Self { name: value(name)?, groups: Vec::new(), uid: None, extra: Vec::new() })
    }

    /// Sets the groups. Upstream adds `system:authenticated`.
    pub fn in_groups<'a>(self, groups: impl IntoIterator<Item = &'a str>) -> Result<Self, InvalidRemoteUser> {
        let groups = groups.into_iter().map(value).collect::<Result<_, _>>()?;
        Ok(Self { groups, ..self })
    }

    /// Sets the uid.
    pub fn with_uid(self, uid: &str) -> Result<Self, InvalidRemoteUser> {
        Ok(Self { uid: Some(value(uid)?), ..self })
    }

    /// Adds an extra attribute.
    pub fn with_extra(mut self, key: &str, text: &str) -> Result<Self, InvalidRemoteUser> {
        self.extra.push((utf8_percent_encode(key, ESCAPED_IN_NAMES).to_string(), value(text)?));
        Ok(self)
    }

    /// Sets the headers that identify this user, and removes `Authorization` and other front-proxy headers.
    pub(crate) fn apply(&self, names: &RequestHeaders, headers: &mut HeaderMap) {
        let Self { name, groups, uid, extra } = self;
        names.remove_claims(headers);
        headers.remove(header::AUTHORIZATION);
        let first_of = |names: &[HeaderName]| names.first().cloned();
        if let Some(user) = first_of(&names.user) {
            headers.insert(user, name.clone());
        }
        if let (Some(header), Some(uid)) = (first_of(&names.uid), uid) {
            headers.insert(header, uid.clone());
        }
        if let Some(header) = first_of(&names.group) {
            for group in groups {
                headers.append(header.clone(), group.clone());
            }
        }
        let Some(prefix) = first_of(&names.extra_prefix) else { return };
        for (key, value) in extra {
            if let Ok(header) = HeaderName::try_from(format!("{prefix}{key}")) {
                headers.append(header, value.clone());
            }
        }
    }
}

/// Converts text to a header value. Rejects empty text, and surrounding whitespace, which HTTP would strip.
fn value(text: &str) -> Result<HeaderValue, InvalidRemoteUser> {
    let is_trimmed = text.trim_matches([' ', '\t']).len() == text.len();
    if text.is_empty() || !is_trimmed {
        return Err(InvalidRemoteUser);
    }
    HeaderValue::from_bytes(text.as_bytes()).map_err(|_| InvalidRemoteUser)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(user: &str, group: &str, prefix: &str) -> RequestHeaders {
        let list = |text: &str| text.split(',').map(|name| name.parse().unwrap()).collect();
        RequestHeaders {
            user: list(user),
            group: list(group),
            extra_prefix: list(prefix),
            ..RequestHeaders::default()
        }
    }

    fn lines(headers: &HeaderMap) -> Vec<String> {
        let line =
            |(name, value): (&HeaderName, &HeaderValue)| format!("{name}: {}", value.to_str().unwrap());
        let mut lines: Vec<_> = headers.iter().map(line).collect();
        lines.sort();
        lines
    }

    fn bob() -> RemoteUser {
        let bob = RemoteUser::new("bob").unwrap().in_groups(["devs", "a,b"]).unwrap().with_uid("7").unwrap();
        bob.with_extra("authentication.kubernetes.io/credential-id", "X509SHA256=ff").unwrap()
    }

    #[test]
    fn a_user_replaces_all_identity_headers_of_the_client() {
        let mut headers = HeaderMap::new();
        for (name, value) in [
            ("authorization", "Bearer x"),
            ("x-remote-user", "admin"),
            ("x-remote-group", "system:masters"),
            ("x_remote_group", "system:masters"),
            ("x-remote.extra-scopes", "all"),
            ("accept", "a"),
            ("impersonate-user", "eve"),
        ] {
            headers.append(name, HeaderValue::from_static(value));
        }
        bob().apply(&RequestHeaders::default(), &mut headers);
        assert_eq!(
            lines(&headers),
            [
                "accept: a",
                "impersonate-user: eve",
                "x-remote-extra-authentication.kubernetes.io%2fcredential-id: X509SHA256=ff",
                "x-remote-group: a,b",
                "x-remote-group: devs",
                "x-remote-uid: 7",
                "x-remote-user: bob",
            ]
        );
    }

    #[test]
    fn the_first_custom_name_is_set_and_all_are_stripped() {
        let names = names("x-who,x-user", "x-team", "x-more-,x-extra-");
        let mut headers = HeaderMap::new();
        for name in
            ["X-Who", "x_user", "X-User", "x-team", "x-more-a", "x-extra-b", "x-remote-group", "x-more"]
        {
            headers.append(name.parse::<HeaderName>().unwrap(), HeaderValue::from_static("claim"));
        }
        bob().apply(&names, &mut headers);
        assert_eq!(
            lines(&headers),
            [
                "x-more-authentication.kubernetes.io%2fcredential-id: X509SHA256=ff",
                "x-more: claim",
                "x-remote-uid: 7",
                "x-team: a,b",
                "x-team: devs",
                "x-who: bob",
            ]
        );
        assert!(names.has_user(&headers) && !RequestHeaders::default().has_user(&headers));
    }

    #[test]
    fn a_name_that_a_header_would_alter_is_rejected() {
        for name in ["", " bob", "bob\t", "bob\nx-remote-group: system:masters", "bob\0"] {
            assert_eq!(RemoteUser::new(name), Err(InvalidRemoteUser), "{name:?}");
            assert_eq!(bob().in_groups(["devs", name]), Err(InvalidRemoteUser), "{name:?}");
        }
        assert!(RemoteUser::new("Jörg von und zu").is_ok());
    }
}
