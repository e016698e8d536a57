//! The loopback token: a random bearer token that stands for weir's own identity. It exists only if a kubeconfig
//! with it has been exported, and only this process knows it: upstream never sees it.
//!
//! Accepting requests without a credential, as `kubectl proxy` does, would give weir's permissions to every
//! local process.

use http::{HeaderMap, header};
use secrecy::{ExposeSecret, SecretString};
use subtle::ConstantTimeEq;
use weir_core::bearer_token;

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

    /// Whether a request's first `Authorization` header has this token, compared in constant time.
    pub(crate) fn authenticates(&self, headers: &HeaderMap) -> bool {
        let token = headers.get(header::AUTHORIZATION).and_then(|value| bearer_token(value.as_bytes()));
        token.is_some_and(|token| token.ct_eq(self.0.expose_secret().as_bytes()).into())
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
