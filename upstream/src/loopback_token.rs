//! The loopback token: a random bearer token that stands for weir's own identity. It exists only if a kubeconfig
//! with it has been exported, and only this process knows it: upstream never sees it.

use http::{HeaderMap, header};
use secrecy::{ExposeSecret, SecretString};
use subtle::ConstantTimeEq;

/// 256 bits from a cryptographically secure generator. `Debug` omits them.
#[derive(Debug)]
pub(crate) struct LoopbackToken(SecretString);

impl LoopbackToken {
    pub(crate) fn random() -> Self {
        let [high, low] = rand::random::<[u128; 2]>();
        Self(format!("weir-loopback.{high:032x}{low:032x}").into())
    }

    pub(crate) fn secret(&self) -> SecretString {
        self.0.clone()
    }

    /// Whether a request's `Authorization` header has this token, compared in constant time. Like the
    /// apiserver, it reads the first header and ignores the scheme's case and any third word.
    pub(crate) fn authenticates(&self, headers: &HeaderMap) -> bool {
        let Some(value) = headers.get(header::AUTHORIZATION) else { return false };
        let mut words = value.as_bytes().trim_ascii().split(|byte| *byte == b' ');
        let (Some(scheme), Some(token)) = (words.next(), words.next()) else { return false };
        scheme.eq_ignore_ascii_case(b"bearer") && bool::from(token.ct_eq(self.0.expose_secret().as_bytes()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_whole_token_as_a_bearer_token_authenticates() {
        let token = LoopbackToken::random();
        let text = token.0.expose_secret();
        let authenticates = |value: &str| {
            token.authenticates(&HeaderMap::from_iter([(header::AUTHORIZATION, value.parse().unwrap())]))
        };
        assert!(authenticates(&format!("Bearer {text}")));
        assert!(authenticates(&format!("bEARER {text} more")));
        for other in [
            format!("Basic {text}"),
            format!("Bearer {text}0"),
            format!("Bearer {}", &text[..text.len() - 1]),
            format!("Bearer {}", LoopbackToken::random().0.expose_secret()),
            text.to_owned(),
            "Bearer ".to_owned(),
            String::new(),
        ] {
            assert!(!authenticates(&other), "{other:?}");
        }
        assert!(!token.authenticates(&HeaderMap::new()));
    }

    #[test]
    fn debug_output_omits_the_token() {
        let token = LoopbackToken::random();
        assert!(!format!("{token:?}").contains(token.0.expose_secret()));
    }
}
