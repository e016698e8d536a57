//! Tests of decoding, and of the PEM files that this crate reads.

use super::testing::windows_forms;
use super::*;
use crate::reload::{ReloadMetrics, Reloadable};
use crate::tls::certificates;

fn streamed(bytes: &[u8]) -> Vec<u8> {
    let mut text = Vec::new();
    reader(bytes).read_to_end(&mut text).unwrap();
    text
}

fn self_signed() -> rcgen::CertifiedKey<rcgen::KeyPair> {
    rcgen::generate_simple_self_signed(["localhost".to_owned()]).unwrap()
}

#[test]
fn a_byte_order_mark_selects_the_encoding_and_is_removed() {
    for text in ["", "a", "Zoë 🦀"] {
        let big_endian = format!("\u{feff}{text}").encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in windows_forms(text).into_iter().chain([big_endian]) {
            assert_eq!(decode(&bytes).unwrap(), text, "{bytes:?}");
            assert_eq!(streamed(&bytes), text.as_bytes(), "{bytes:?}");
        }
    }
}

#[test]
fn invalid_bytes_do_not_become_other_text() {
    for bytes in [&b"Zo\xeb"[..], b"\xef\xbb\xbfZo\xeb", b"\xff\xfea\0b", b"\xff\xfe\0\xd8a\0"] {
        assert!(decode(bytes).is_err(), "{bytes:?}");
    }
    assert_eq!(streamed(b"\xef\xbb\xbfZo\xeb"), b"Zo\xeb");
}

#[test]
fn a_bundle_of_concatenated_files_keeps_every_certificate() {
    for form in windows_forms(&self_signed().cert.pem()) {
        assert_eq!(certificates(Path::new("ca"), &decode_pem(&form.repeat(2))).unwrap().len(), 2);
    }
}

#[test]
fn pem_may_have_invalid_bytes_only_between_blocks() {
    let certificate = self_signed().cert;
    let pem = certificate.pem().into_bytes();
    let with_latin_1 = |at: usize| {
        let bytes = [&pem[..at], &b"\xeb\n"[..], &pem[at..]].concat();
        certificates(Path::new("ca"), &decode_pem(&bytes))
    };
    assert_eq!(with_latin_1(0).unwrap(), [certificate.der().clone()]);
    assert!(with_latin_1(40).is_err());
}

#[tokio::test]
async fn certificates_and_keys_from_windows_are_loaded_and_reloaded() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let path = file.path();
    for form in 0..3 {
        let write_new_pair = || {
            let pair = self_signed();
            let pem = format!("{}{}", pair.cert.pem(), pair.signing_key.serialize_pem());
            fs::write(path, &windows_forms(&pem)[form]).unwrap();
            [pair.cert.der().clone()]
        };
        let first = write_new_pair();
        let loaded = Reloadable::key_pair("serving", path.to_owned(), path.to_owned()).unwrap();
        assert_eq!(loaded.current().cert, first, "form {form}");
        let second = write_new_pair();
        loaded.reloader(&ReloadMetrics::default()).poll().await;
        assert_eq!(loaded.current().cert, second, "form {form}");
    }
}
