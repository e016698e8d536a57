//! Malformed input: a decoder accepts or rejects it and never panics. Whatever it accepts survives a round
//! trip.

use proptest::prelude::*;

use crate::golden::{golden_files, kind};
use crate::kinds::{self, AnyMessage, KINDS, read};
use crate::seeds;

#[test]
fn truncated_messages_do_not_panic() {
    let mut rejected = 0;
    for (name, bytes) in golden_files() {
        for end in 0..bytes.len() {
            rejected += usize::from(!read(kind(&name), &bytes[..end]));
        }
        assert!(read(kind(&name), &bytes), "{name} is whole");
    }
    assert!(rejected > 1_000, "only {rejected} were rejected");
}

#[test]
fn messages_with_one_byte_changed_do_not_panic() {
    let mut rejected = 0;
    for (name, bytes) in golden_files() {
        for at in 0..bytes.len() {
            for changed in [0, 0xff, bytes[at] ^ 0x80, bytes[at].wrapping_add(1), bytes[at] ^ 0x07] {
                let mut bytes = bytes.clone();
                bytes[at] = changed;
                rejected += usize::from(!read(kind(&name), &bytes));
            }
        }
    }
    assert!(rejected > 10_000, "only {rejected} were rejected");
}

#[test]
fn messages_of_another_type_do_not_panic() {
    for (_, bytes) in golden_files() {
        kinds::check(&bytes);
    }
    seeds::check("messages", kinds::check);
}

#[test]
fn empty_input_is_rejected() {
    // An empty proof is valid, with all numbers 0. Every other message has a required field.
    for kind in KINDS.iter().filter(|kind| **kind != "Proof") {
        assert!(AnyMessage::read(kind, &[]).is_err(), "{kind}");
    }
}

proptest! {
    #[test]
    fn any_bytes(kind in proptest::sample::select(&KINDS[..]), bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        read(kind, &bytes);
    }

    /// Shuffled fragments of valid messages reach deeper into the decoders than random bytes.
    #[test]
    fn shuffled_fragments_of_messages(
        kind in proptest::sample::select(&KINDS[..]),
        fragments in proptest::collection::vec((any::<proptest::sample::Index>(), any::<proptest::sample::Index>(), 1usize..40), 1..6),
    ) {
        let golden_files = golden_files();
        let fragment = |(of, from, length): &(proptest::sample::Index, proptest::sample::Index, usize)| {
            let bytes = &of.get(&golden_files).1;
            let from = from.index(bytes.len().max(1)).min(bytes.len());
            bytes[from..(from + length).min(bytes.len())].to_vec()
        };
        let bytes: Vec<u8> = fragments.iter().flat_map(fragment).collect();
        read(kind, &bytes);
    }
}
