//! The identity that every per-client limit is keyed by.

use std::hash::{BuildHasher, Hash, RandomState};
use std::net::IpAddr;
use std::sync::LazyLock;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use http::{HeaderMap, header};
use weir_core::bearer_token;

/// Keyed at random for each process, so that no client can aim at another's hash.
static HASHER: LazyLock<RandomState> = LazyLock::new(RandomState::new);

/// A client's identity as keyed hashes, so that no token is stored. It is computed once per request and
/// travels in the request's extensions. A request without it has no per-client limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientIdentity {
    /// The hash of its certificate user or token, or else of its address.
    pub credential: u64,
    /// The hash of its source address, used for unauthenticated clients, which can invent any number of
    /// credentials.
    pub address: u64,
}

impl ClientIdentity {
    /// Identifies the client of a request. `user` is the subject of a verified client certificate.
    pub fn new(user: Option<impl Hash>, headers: &HeaderMap, address: Option<IpAddr>) -> Self {
        let address = Self::address_key(address);
        let user = user.map(|user| HASHER.hash_one(("user", user)));
        let token = || {
            let token = bearer_token(headers.get(header::AUTHORIZATION)?.as_bytes())?;
            Self::token_key(headers).filter(|_| !is_respelled_jwt(token))
        };
        Self { credential: user.or_else(token).unwrap_or(address), address }
    }

    /// The hash of a source address. An IPv6 client usually controls a whole /64, so that counts as one.
    pub fn address_key(address: Option<IpAddr>) -> u64 {
        let network = address.map(|address| match address.to_canonical() {
            IpAddr::V6(address) => IpAddr::V6((address.to_bits() & (u128::MAX << 64)).into()),
            v4 @ IpAddr::V4(_) => v4,
        });
        HASHER.hash_one(("address", network))
    }

    /// The hash of the bearer token. Headers with equal hashes authenticate alike.
    pub(crate) fn token_key(headers: &HeaderMap) -> Option<u64> {
        let token = bearer_token(headers.get(header::AUTHORIZATION)?.as_bytes())?;
        Some(HASHER.hash_one(("token", token)))
    }
}

/// Whether `token` is a JWT in another spelling than its issuer's: with white space, padding or spare bits.
/// The apiserver ignores those, so whoever holds one token could pass for any number of callers.
pub fn is_respelled_jwt(token: &[u8]) -> bool {
    let mut dots = memchr::memchr_iter(b'.', token);
    let (Some(first), Some(second), None) = (dots.next(), dots.next(), dots.next()) else { return false };
    let parts = [&token[..first], &token[first + 1..second], &token[second + 1..]];
    if parts.into_iter().all(is_plain_base64) {
        return false;
    }
    let start: Vec<u8> = token.iter().copied().filter(u8::is_ascii_alphanumeric).take(4).collect();
    matches!(URL_SAFE_NO_PAD.decode(start).as_deref(), Ok([b'{', b'"' | b'}' | b' ' | b'\t'..=b'\r', _]))
}

/// Whether `text` is base64url without padding or spare bits. Only the last group can have those.
fn is_plain_base64(text: &[u8]) -> bool {
    let (groups, last) = text.split_at(text.len() / 4 * 4);
    // Without an early exit, the loop is vectorized.
    let is_valid = |byte: u8| byte.is_ascii_alphanumeric() | (byte == b'-') | (byte == b'_');
    groups.iter().fold(true, |all, byte| all & is_valid(*byte))
        && URL_SAFE_NO_PAD.decode_slice(last, &mut [0; 3]).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(address: &str) -> u64 {
        ClientIdentity::address_key(address.parse().ok())
    }

    #[test]
    fn a_token_under_another_scheme_is_no_credential() {
        let key = |value: &str| {
            ClientIdentity::token_key(&HeaderMap::from_iter([(
                header::AUTHORIZATION,
                value.parse().unwrap(),
            )]))
        };
        assert_eq!(key("Bearer t"), key("bEARER t more"));
        assert_eq!(key("Basic t"), None);
        assert_ne!(key("Bearer t"), key("Bearer u"));
    }

    #[test]
    fn a_respelled_jwt_counts_as_its_address() {
        let is_own_client = |token: &str| {
            let value = http::HeaderValue::from_bytes(format!("Bearer {token}").as_bytes()).unwrap();
            let client = ClientIdentity::new(
                None::<()>,
                &HeaderMap::from_iter([(header::AUTHORIZATION, value)]),
                None,
            );
            client.credential != client.address
        };
        for token in ["eyJhIjoxfQ.e30.c2ln", "opaque", "example.static.token", "abcdef.0123456789abcdef"] {
            assert!(is_own_client(token), "{token}");
        }
        for token in [
            "eyJhIjoxfR.e30.c2ln",
            "eyJhIjoxfQ.e31.c2ln",
            "eyJhIjoxfQ==.e30.c2ln",
            "e\tyJhIjoxfQ.e30.c2ln",
            "eyJhIjoxfQ.e30.c2\u{a0}ln",
        ] {
            assert!(!is_own_client(token), "{token}");
        }
    }

    #[test]
    fn an_ipv6_prefix_and_a_mapped_ipv4_address_count_as_one_address() {
        assert_eq!(key("2001:db8:0:1::1"), key("2001:db8:0:1:ffff::2"));
        assert_ne!(key("2001:db8:0:1::1"), key("2001:db8:0:2::1"));
        assert_eq!(key("10.0.0.1"), key("::ffff:10.0.0.1"));
        assert_ne!(key("::ffff:10.0.0.1"), key("::ffff:10.0.0.2"));
    }
}
