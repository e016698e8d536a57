//! Names the user of a request for the access log and the top clients. It sends no request, and no decision
//! rests on its result.

use std::sync::Arc;

use dashmap::DashMap;
use http::HeaderValue;
use http::request::Parts;
use serde::Deserialize;

use super::caller::Caller;
use super::{Authorizer, bound_token};

/// The maximum remembered tokens, at about 120 bytes each. Beyond it, all are forgotten and learned again.
const MAX_TOKENS: usize = 50_000;

const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// The users of tokens, by the keyed hash of the token. A token never changes its user. `None` is an accepted
/// token whose claims name no service account.
#[derive(Debug, Default)]
pub(crate) struct UserNames(DashMap<u64, Option<Arc<str>>>);

/// The credential of a request, kept until its response.
#[derive(Debug)]
pub(crate) struct Credential {
    client: u64,
    caller: Caller,
}

#[derive(Deserialize)]
struct Subject {
    sub: String,
}

impl Credential {
    /// `None` for an anonymous request. `client` is the keyed hash of the credential.
    pub(crate) fn of(parts: &Parts, client: u64) -> Option<Self> {
        Some(Self { client, caller: Caller::of_credential(parts).ok()? })
    }
}

impl UserNames {
    /// The user of a certificate, the name that upstream has given a token, or else the service account in the
    /// token's claims. weir checks no signature, so claims count only if the request `has_succeeded`.
    pub(crate) async fn get(
        &self,
        authorizer: &Authorizer,
        credential: &Credential,
        has_succeeded: bool,
    ) -> Option<Arc<str>> {
        let token = match &credential.caller {
            Caller::User(user) => return Some(user.identity().username.as_str().into()),
            Caller::Token(token) => token,
        };
        let remembered = self.0.get(&credential.client).map(|name| name.value().clone());
        if let Some(Some(name)) = remembered {
            return Some(name);
        }
        let reviewed = authorizer.identities.last(authorizer.decisions.caller_key(&credential.caller)).await;
        let name = match reviewed.as_ref().and_then(|reviewed| reviewed.identity.as_ref()) {
            Some(identity) => Some(identity.username.as_str().into()),
            None if has_succeeded && remembered.is_none() => service_account(token),
            None => return None,
        };
        if self.0.len() >= MAX_TOKENS {
            self.0.clear();
        }
        self.0.insert(credential.client, name.clone());
        name
    }
}

/// Other issuers' subjects are not user names.
fn service_account(header: &HeaderValue) -> Option<Arc<str>> {
    let Subject { sub } = bound_token::claims(header)?;
    sub.starts_with(SERVICE_ACCOUNT_PREFIX).then(|| sub.into())
}

#[cfg(test)]
mod tests {
    use base64::Engine;
    use base64::engine::general_purpose::URL_SAFE_NO_PAD;
    use weir_daemon::Lifecycle;
    use weir_upstream::{Origin, Upstream, UpstreamOptions};

    use super::*;

    fn credential(client: u64, subject: &str) -> Credential {
        let claims = URL_SAFE_NO_PAD.encode(format!(r#"{{"sub":"{subject}"}}"#));
        Credential { client, caller: Caller::Token(format!("Bearer e30.{claims}.c2ln").parse().unwrap()) }
    }

    #[tokio::test]
    async fn claims_name_only_a_service_account_and_only_after_a_success() {
        let urls = vec!["http://127.0.0.1:1".parse().unwrap()];
        let upstream =
            Upstream::load(UpstreamOptions { origin: Origin::Nothing, urls }, &Lifecycle::new()).await;
        let authorizer = Authorizer::new(upstream.unwrap());
        let names = UserNames::default();
        let agent = "system:serviceaccount:harbor:agent";
        for (has_succeeded, expected) in [(false, None), (true, Some(agent)), (false, Some(agent))] {
            let name = names.get(&authorizer, &credential(1, agent), has_succeeded).await;
            assert_eq!(name.as_deref(), expected);
        }
        assert_eq!(names.get(&authorizer, &credential(2, "1234"), true).await, None);
    }
}
