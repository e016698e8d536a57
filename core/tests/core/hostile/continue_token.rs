//! Fuzz check for continue tokens, which clients can forge.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use weir_core::continue_token::{ContinueToken, KeySpelling};

/// Tries `input` both as a token and as a token's JSON. An accepted token must round-trip.
pub(crate) fn check(input: &[u8]) {
    let inside = BASE64_URL_SAFE_NO_PAD.encode(input);
    for token in [Ok(inside.as_str()), std::str::from_utf8(input)].into_iter().flatten() {
        let Ok(read) = ContinueToken::decode(token) else { continue };
        for spelling in [KeySpelling::Slash, KeySpelling::Bare] {
            if read.start.is_empty() && spelling == KeySpelling::Bare {
                // Without the slash, an empty start key encodes as "", which kube-apiserver also writes and
                // then rejects.
                continue;
            }
            assert_eq!(ContinueToken::decode(&read.encode(spelling)), Ok(read.clone()), "{token:?}");
        }
    }
}
