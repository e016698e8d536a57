//! Subject alternative names, and how Go matches them against a host and against a CA's name constraints.

use std::net::{IpAddr, Ipv6Addr};

use super::der::{self, SEQUENCE, any_element, element, optional};

/// The most comparisons of one certificate's names with one CA's constraints, a few milliseconds' worth. More are
/// refused.
const MAX_COMPARISONS: usize = 250_000;

/// An alternative name, or the base of a name constraint.
#[derive(Clone, Copy, Debug)]
pub(super) enum Name<'a> {
    Email(&'a str),
    Dns(&'a str),
    /// The host and port of a URI; empty if it has none.
    Uri(&'a str),
    /// An address. In a constraint its mask follows.
    Ip(&'a [u8]),
}

/// The names that a CA may and may not issue.
#[derive(Debug)]
pub(super) struct NameConstraints<'a> {
    /// `None` stands for a kind of name that Go does not compare.
    permitted: Vec<Option<Name<'a>>>,
    excluded: Vec<Option<Name<'a>>>,
}

impl<'a> Name<'a> {
    const EMAIL_TAG: u8 = 0x81;
    const DNS_TAG: u8 = 0x82;
    pub(super) const URI_TAG: u8 = 0x86;
    const IP_TAG: u8 = 0x87;

    /// Parses a list of alternative names, and skips those of other kinds.
    pub(super) fn parse_all(mut list: &'a [u8]) -> Option<Vec<Self>> {
        let mut names = Vec::new();
        while !list.is_empty() {
            let (tag, value, rest) = any_element(list)?;
            list = rest;
            names.push(match tag {
                Self::EMAIL_TAG => Self::Email(ascii(value)?),
                Self::DNS_TAG => Self::Dns(ascii(value)?),
                Self::URI_TAG => Self::Uri(uri_host(ascii(value)?)?),
                Self::IP_TAG => address(value).and(Some(Self::Ip(value)))?,
                _ => continue,
            });
        }
        Some(names)
    }

    /// Whether a server with this name may answer for `host`, a DNS name or an address.
    pub(super) fn is_for_host(self, host: &str) -> bool {
        match (self, host.parse::<IpAddr>()) {
            (Self::Ip(own), Ok(host)) => address(own) == Some(host.to_canonical()),
            (Self::Dns(own), Err(_)) => {
                let relative = host.strip_suffix('.').unwrap_or(host);
                let is_covered = match own.strip_prefix("*.") {
                    Some(domain) => {
                        parent(relative).is_some_and(|parent| parent.eq_ignore_ascii_case(domain))
                    }
                    None => own.eq_ignore_ascii_case(relative),
                };
                is_covered || own.eq_ignore_ascii_case(host)
            }
            _ => false,
        }
    }

    /// The DNS name or address, for messages.
    pub(super) fn host(self) -> Option<String> {
        match self {
            Self::Dns(name) => Some(name.escape_debug().to_string()),
            Self::Ip(bytes) => address(bytes).map(|address| address.to_string()),
            Self::Email(_) | Self::Uri(_) => None,
        }
    }

    /// Whether constraints can be applied to it. If not, a CA that has any constraint cannot issue it.
    fn is_comparable(self) -> bool {
        match self {
            Self::Email(mailbox) => is_mailbox(mailbox),
            Self::Dns(name) => is_domain(name),
            Self::Uri(host) => {
                let name = without_port(host);
                !host.is_empty()
                    && !host.starts_with('[')
                    && name.parse::<IpAddr>().is_err()
                    && is_domain(name)
            }
            Self::Ip(_) => true,
        }
    }

    /// Whether it is within `constraint`, or `None` if that is for another kind of name. `covers` compares domains.
    fn is_within(self, constraint: Self, covers: fn(&str, &str) -> bool) -> Option<bool> {
        Some(match (self, constraint) {
            (Self::Dns(name), Self::Dns(base)) => covers(base, name),
            (Self::Uri(host), Self::Uri(base)) => covers(base, without_port(host)),
            (Self::Email(mailbox), Self::Email(base)) => {
                let (user, domain) = mailbox.split_once('@').unwrap_or_default();
                match base.split_once('@') {
                    Some((only, base)) => user == only && domain.eq_ignore_ascii_case(base),
                    None => covers(base, domain),
                }
            }
            (Self::Ip(own), Self::Ip(range)) => {
                let (base, mask) = range.split_at(range.len() / 2);
                own.len() == base.len()
                    && own.iter().zip(base).zip(mask).all(|((own, base), mask)| (own ^ base) & mask == 0)
            }
            _ => return None,
        })
    }
}

impl<'a> NameConstraints<'a> {
    /// Parses the value of the extension.
    pub(super) fn parse(value: &'a [u8]) -> Option<Self> {
        let (fields, trailing) = element(value, SEQUENCE)?;
        let (permitted, rest) = optional(fields, 0xa0)?;
        let (excluded, rest) = optional(rest, 0xa1)?;
        let subtrees = |list: Option<&'a [u8]>| der::each(list.unwrap_or_default(), SEQUENCE, subtree);
        let parsed = Self { permitted: subtrees(permitted)?, excluded: subtrees(excluded)? };
        (trailing.is_empty() && rest.is_empty() && parsed.count() > 0).then_some(parsed)
    }

    pub(super) fn has_unknown_kind(&self) -> bool {
        self.permitted.iter().chain(&self.excluded).any(Option::is_none)
    }

    /// Whether the CA may be above a certificate with these names. The subject is not constrained.
    pub(super) fn allow(&self, names: &[Name<'a>]) -> bool {
        names.len() * self.count() <= MAX_COMPARISONS && names.iter().all(|name| self.allow_one(*name))
    }

    fn allow_one(&self, name: Name<'a>) -> bool {
        let permitted = self.permitted.iter().flatten().filter_map(|base| {
            // Go 1.26 may miss a range whose base has host bits and is above the address.
            let is_below =
                matches!((name, *base), (Name::Ip(own), Name::Ip(range)) if own < &range[..range.len() / 2]);
            Some(name.is_within(*base, contains)? && !is_below)
        });
        let mut excluded = self.excluded.iter().flatten().filter_map(|base| name.is_within(*base, overlaps));
        name.is_comparable() && permitted.max().unwrap_or(true) && !excluded.any(|is_within| is_within)
    }

    fn count(&self) -> usize {
        self.permitted.len() + self.excluded.len()
    }
}

/// Parses one constraint. The inner `None` is for another kind of name.
fn subtree(fields: &[u8]) -> Option<Option<Name<'_>>> {
    let (tag, value, _) = any_element(fields)?;
    let domain =
        ascii(value).filter(|base| *base != "." && is_domain(base.strip_prefix('.').unwrap_or(base)));
    Some(Some(match tag {
        Name::EMAIL_TAG if value.contains(&b'@') => {
            Name::Email(ascii(value).filter(|text| is_mailbox(text))?)
        }
        Name::EMAIL_TAG => Name::Email(domain?),
        Name::DNS_TAG => Name::Dns(domain?),
        Name::URI_TAG => Name::Uri(domain.filter(|base| base.parse::<IpAddr>().is_err())?),
        Name::IP_TAG => is_range(value).then_some(Name::Ip(value))?,
        _ => return Some(None),
    }))
}

/// Whether it is an address followed by a mask of leading ones.
fn is_range(range: &[u8]) -> bool {
    let (base, mask) = range.split_at(range.len() / 2);
    let bits = mask.iter().flat_map(|byte| (0..8).map(move |bit| byte << bit & 0x80 != 0));
    address(base).is_some()
        && mask.len() == base.len()
        && !bits.skip_while(|is_set| *is_set).any(|is_set| is_set)
}

/// Whether `name` is `base` or below it. A base with a leading dot has only the names below it.
fn contains(base: &str, name: &str) -> bool {
    let split = name.len().checked_sub(base.len()).and_then(|start| name.split_at_checked(start));
    split.is_some_and(|(head, tail)| {
        let is_at_label = base.is_empty() || base.starts_with('.') || head.is_empty() || head.ends_with('.');
        is_at_label && tail.eq_ignore_ascii_case(base)
    })
}

/// Like [`contains`], and also whether `name` is a wildcard that could stand for `base`.
fn overlaps(base: &str, name: &str) -> bool {
    let is_sibling =
        parent(base).zip(parent(name)).is_some_and(|(one, other)| one.eq_ignore_ascii_case(other));
    contains(base, name) || (name.starts_with('*') && is_sibling)
}

fn parent(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, parent)| parent)
}

fn ascii(bytes: &[u8]) -> Option<&str> {
    std::str::from_utf8(bytes).ok().filter(|text| text.is_ascii())
}

/// `None` also for an IPv4 address in the form of IPv6, which Go refuses since 1.27.
fn address(bytes: &[u8]) -> Option<IpAddr> {
    <[u8; 4]>::try_from(bytes)
        .map(IpAddr::from)
        .or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from))
        .ok()
        .filter(|address| *address == address.to_canonical())
}

fn is_domain(name: &str) -> bool {
    name.is_empty()
        || (name.bytes().all(|byte| byte.is_ascii_graphic()) && !name.split('.').any(str::is_empty))
}

/// Go also accepts quotes and backslashes before the `@`.
fn is_mailbox(text: &str) -> bool {
    let is_atom = |atom: &str| !atom.is_empty() && consists_of(atom, "!#$%&'*+-/=?^_`{|}~");
    text.split_once('@').is_some_and(|(user, domain)| {
        user.split('.').all(is_atom) && is_domain(domain) && !domain.contains('@')
    })
}

/// Whether `text` has only letters, digits and `others`.
fn consists_of(text: &str, others: &str) -> bool {
    text.chars().all(|character| character.is_ascii_alphanumeric() || others.contains(character))
}

fn without_port(host: &str) -> &str {
    host.rsplit_once(':').filter(|(_, port)| !port.ends_with(']')).map_or(host, |(name, _)| name)
}

/// The host and port of a URI, or `None` if Go's `url.Parse` would refuse it.
fn uri_host(uri: &str) -> Option<&str> {
    let (uri, fragment) = uri.split_once('#').unwrap_or((uri, ""));
    if uri.contains(|character: char| character.is_ascii_control()) || !has_valid_escapes(fragment) {
        return None;
    }
    let uri = uri.split('?').next()?;
    let rest = match uri.split_once(':').filter(|(scheme, _)| !scheme.contains('/')) {
        Some((scheme, rest)) => {
            (scheme.starts_with(char::is_alphabetic) && consists_of(scheme, "+-.")).then_some(())?;
            if !rest.starts_with('/') {
                return Some("");
            }
            rest
        }
        None => uri,
    };
    let authority = rest.strip_prefix("//").unwrap_or_default().split('/').next()?;
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    let name = without_port(host);
    let is_name = match name.strip_prefix('[') {
        Some(literal) => literal.strip_suffix(']')?.parse::<Ipv6Addr>().is_ok(),
        None => consists_of(name, "-._~!$&'()*+,;=<>\"]"),
    };
    let is_port = host[name.len()..].bytes().skip(1).all(|byte| byte.is_ascii_digit());
    let is_user = consists_of(user, "-._~!$&'()*+,;=:%@");
    (is_name && is_port && is_user && is_domain(host) && has_valid_escapes(rest)).then_some(host)
}

fn has_valid_escapes(text: &str) -> bool {
    text.split('%').skip(1).all(|after| after.bytes().take(2).filter(u8::is_ascii_hexdigit).count() == 2)
}
