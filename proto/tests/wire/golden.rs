//! Golden files with the bytes of every message. Old and new processes run side by side, so these bytes must
//! keep their meaning; a difference means that the wire format has changed. Record new messages with
//! `WEIR_RECORD=1 cargo test -p weir-proto --test wire a_message_has_the_bytes`.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::{env, fs};

use crate::kinds::AnyMessage;
use crate::samples::files;

const RECORD: &str = "see the top of golden.rs for how to record new messages";

fn golden() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")
}

/// The golden messages: each one's file name and bytes.
pub(crate) fn golden_files() -> Vec<(String, Vec<u8>)> {
    let mut golden_files: Vec<_> = fs::read_dir(golden())
        .unwrap()
        .map(|entry| {
            let entry = entry.unwrap();
            (entry.file_name().into_string().unwrap(), fs::read(entry.path()).unwrap())
        })
        .collect();
    golden_files.sort();
    assert!(!golden_files.is_empty(), "{RECORD}");
    golden_files
}

/// The message type of a golden file.
pub(crate) fn kind(name: &str) -> &str {
    name.split('.').next().unwrap()
}

#[test]
fn samples_and_golden_files_correspond() {
    let golden_files: BTreeSet<String> = golden_files().into_iter().map(|(name, _)| name).collect();
    let samples: BTreeSet<String> = files().into_iter().map(|(name, _)| name).collect();
    assert_eq!(golden_files, samples, "{RECORD}");
}

#[test]
#[expect(clippy::disallowed_methods, reason = "WEIR_RECORD turns on recording")]
fn a_message_has_the_bytes_that_it_always_had() {
    let records = env::var("WEIR_RECORD").is_ok();
    for (name, sample) in files() {
        if records {
            fs::write(golden().join(&name), sample.encode()).unwrap();
        }
        let recorded = fs::read(golden().join(&name)).unwrap();
        assert_eq!(sample.encode(), recorded, "{name}: older processes read these bytes");
    }
}

#[test]
fn golden_bytes_decode_to_their_samples() {
    for (name, sample) in files() {
        let recorded = fs::read(golden().join(&name)).unwrap();
        let read =
            AnyMessage::read(sample.kind(), &recorded).unwrap_or_else(|error| panic!("{name}: {error}"));
        assert_eq!(format!("{read:?}"), format!("{sample:?}"), "{name}");
    }
}

#[test]
fn fields_of_a_newer_process_are_ignored() {
    // Field 15,000 as a varint, as eight bytes, as text and as four bytes.
    let unknown: [&[u8]; 4] = [
        &[0xc0, 0xa9, 0x07, 0x2a],
        &[0xc1, 0xa9, 0x07, 1, 2, 3, 4, 5, 6, 7, 8],
        &[0xc2, 0xa9, 0x07, 3, b'n', b'e', b'w'],
        &[0xc5, 0xa9, 0x07, 1, 2, 3, 4],
    ];
    for (name, sample) in files() {
        for unknown in unknown {
            let bytes = [sample.encode(), unknown.to_vec()].concat();
            let read =
                AnyMessage::read(sample.kind(), &bytes).unwrap_or_else(|error| panic!("{name}: {error}"));
            assert_eq!(format!("{read:?}"), format!("{sample:?}"), "{name} with {unknown:?}");
        }
    }
}
