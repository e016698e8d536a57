//! Classifies a request's credential as known, unverified, or unauthenticated (missing or recently rejected).
//!
//! kube-apiserver closes the whole HTTP/2 connection after an unauthenticated request, so those get separate
//! connections. So do unverified credentials, because anyone can invent new ones at any rate. A wrong
//! classification affects only which connections and limits a request uses, never authorization.

use std::{
    collections::{HashMap, HashSet},
    sync::{Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use http::{HeaderMap, Method, StatusCode};
use tokio::time::Instant;

use crate::identity::ClientIdentity;

/// How long a rejection is cached. A response that proves the credential valid clears it earlier.
const REFUSED_FOR: Duration = Duration::from_secs(60);

/// 4,096 × about 32 bytes = 128 KiB. The oldest is evicted, and then counts as unverified.
const MOST_REFUSED: usize = 4_096;

/// The size of each of two generations: 2 × 32,768 × about 10 bytes = 640 KiB. The older generation is
/// evicted as a whole, and its credentials become known again with their next response.
const MOST_ACCEPTED: usize = 32_768;

/// The state of a request's credential, which selects its connections.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Party {
    /// Upstream has accepted the credential before.
    Known,
    /// The credential is unverified: no response to it is cached.
    Newcomers,
    Strangers,
}

/// Caches whether upstream accepted or rejected each credential, by keyed hash.
#[derive(Debug, Default)]
pub(crate) struct Credentials {
    heard: Mutex<Heard>,
}

#[derive(Debug, Default)]
struct Heard {
    refused: HashMap<u64, Instant>,
    accepted: HashSet<u64>,
    /// The previous generation of `accepted`.
    accepted_before: HashSet<u64>,
}

// === impl ClientIdentity ===

impl ClientIdentity {
    pub(crate) fn among(self, party: Party) -> u64 {
        match party {
            Party::Known | Party::Newcomers => self.credential,
            Party::Strangers => self.address,
        }
    }
}

// === impl Credentials ===

impl Credentials {
    pub(crate) fn party(&self, headers: &HeaderMap) -> Party {
        ClientIdentity::token_key(headers).map_or(Party::Strangers, |key| self.lock().party(key))
    }

    /// Updates the credential's state from a response.
    pub(crate) fn note(&self, (method, headers): (&Method, &HeaderMap), status: StatusCode) {
        let Some(hash) = ClientIdentity::token_key(headers) else { return };
        if status == StatusCode::UNAUTHORIZED {
            self.lock().refuse(hash);
        } else if proves_acceptance(method, status) {
            self.lock().accept(hash);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Heard> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

// === impl Heard ===

impl Heard {
    fn party(&self, hash: u64) -> Party {
        if self.refused.get(&hash).is_some_and(|at| at.elapsed() < REFUSED_FOR) {
            return Party::Strangers;
        }
        let is_accepted = self.accepted.contains(&hash) || self.accepted_before.contains(&hash);
        if is_accepted { Party::Known } else { Party::Newcomers }
    }

    fn accept(&mut self, hash: u64) {
        self.refused.remove(&hash);
        if self.accepted.len() >= MOST_ACCEPTED {
            self.accepted_before = std::mem::take(&mut self.accepted);
        }
        self.accepted.insert(hash);
    }

    fn refuse(&mut self, hash: u64) {
        self.accepted.remove(&hash);
        self.accepted_before.remove(&hash);
        self.refused.insert(hash, Instant::now());
        if self.refused.len() <= MOST_REFUSED {
            return;
        }
        let oldest = self.refused.iter().min_by_key(|(_, at)| **at).map(|(hash, _)| *hash);
        if let Some(oldest) = oldest {
            self.refused.remove(&oldest);
        }
    }
}

/// Whether upstream sends this response only after authentication. It, or a gateway in front of it, rejects
/// some requests before checking credentials, and may respond to `OPTIONS` without doing so.
fn proves_acceptance(method: &Method, status: StatusCode) -> bool {
    const BEHIND: [StatusCode; 4] =
        [StatusCode::FORBIDDEN, StatusCode::NOT_FOUND, StatusCode::CONFLICT, StatusCode::GONE];
    method != Method::OPTIONS
        && (status.is_success() || status == StatusCode::SWITCHING_PROTOCOLS || BEHIND.contains(&status))
}

#[cfg(test)]
mod tests {
    use http::{HeaderValue, header};

    use super::*;

    fn bearer(token: impl std::fmt::Display) -> HeaderMap {
        let value = HeaderValue::from_str(&format!("Bearer {token}")).unwrap();
        HeaderMap::from_iter([(header::AUTHORIZATION, value)])
    }

    fn note(credentials: &Credentials, headers: &HeaderMap, status: StatusCode) {
        credentials.note((&Method::GET, headers), status);
    }

    #[tokio::test(start_paused = true)]
    async fn a_rejection_is_cached_for_a_minute_or_until_the_credential_is_accepted() {
        let credentials = Credentials::default();
        assert_eq!(credentials.party(&HeaderMap::new()), Party::Strangers);
        let one = bearer("one");
        assert_eq!(credentials.party(&one), Party::Newcomers);
        note(&credentials, &one, StatusCode::UNAUTHORIZED);
        assert_eq!(
            (credentials.party(&one), credentials.party(&bearer("two"))),
            (Party::Strangers, Party::Newcomers)
        );
        note(&credentials, &one, StatusCode::FORBIDDEN);
        assert_eq!(credentials.party(&one), Party::Known, "a 403 implies authentication");
        note(&credentials, &one, StatusCode::UNAUTHORIZED);
        tokio::time::advance(REFUSED_FOR).await;
        assert_eq!(
            credentials.party(&one),
            Party::Newcomers,
            "it stays off the connections of known credentials"
        );
    }

    #[test]
    fn only_a_response_after_authentication_makes_a_credential_known() {
        let credentials = Credentials::default();
        let one = bearer("one");
        for status in [400, 408, 413, 429, 500, 502, 503, 504] {
            note(&credentials, &one, StatusCode::from_u16(status).unwrap());
        }
        credentials.note((&Method::OPTIONS, &one), StatusCode::NO_CONTENT);
        assert_eq!(credentials.party(&one), Party::Newcomers);
        note(&credentials, &one, StatusCode::OK);
        note(&credentials, &one, StatusCode::SERVICE_UNAVAILABLE);
        assert_eq!(credentials.party(&one), Party::Known);
    }

    #[tokio::test(start_paused = true)]
    async fn the_oldest_rejection_is_evicted_first() {
        let credentials = Credentials::default();
        for number in 0..=MOST_REFUSED {
            note(&credentials, &bearer(number), StatusCode::UNAUTHORIZED);
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        assert_eq!(credentials.lock().refused.len(), MOST_REFUSED);
        assert_eq!(credentials.party(&bearer(0)), Party::Newcomers);
        assert_eq!(credentials.party(&bearer(1)), Party::Strangers);
    }

    #[test]
    fn a_recently_used_credential_is_never_evicted() {
        let credentials = Credentials::default();
        let (regular, once) = (bearer("regular"), bearer("once"));
        note(&credentials, &once, StatusCode::OK);
        for number in 0..3 * MOST_ACCEPTED {
            note(&credentials, &bearer(number), StatusCode::OK);
            if number % 1_000 == 0 {
                note(&credentials, &regular, StatusCode::OK);
            }
        }
        assert_eq!(credentials.party(&regular), Party::Known);
        assert_eq!(credentials.party(&once), Party::Newcomers);
        let heard = credentials.lock();
        assert!(heard.accepted.len().max(heard.accepted_before.len()) <= MOST_ACCEPTED);
    }
}
