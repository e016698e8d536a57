//! Tests that gzip applies to the same responses as upstream's and round-trips.

use std::io::Read;

use flate2::bufread::{GzDecoder, MultiGzDecoder};
use http_body_util::BodyExt;
use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};

use super::*;

fn segments(parts: &[&[u8]]) -> Segments {
    let mut segments = Segments::default();
    parts.iter().for_each(|part| segments.push(Bytes::copy_from_slice(part)));
    segments
}

fn bytes(segments: &Segments) -> Vec<u8> {
    segments.parts().flat_map(|part| part.to_vec()).collect()
}

fn unpacked(packed: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let mut member = GzDecoder::new(packed);
    member.read_to_end(&mut plain).unwrap();
    assert!(member.into_inner().is_empty(), "one member");
    plain
}

/// Partly compressible bytes.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = SmallRng::seed_from_u64(seed);
    (0..length).map(|at| if at % 3 == 0 { random.random() } else { b'a' }).collect()
}

async fn packed_list(pieces: Vec<Vec<u8>>) -> (Vec<u8>, bool) {
    let pieces = pieces.into_iter().map(|piece| Ok(segments(&[&piece])));
    let (body, is_packed) = body(ProxyBody::stream(stream::iter(pieces.collect::<Vec<_>>()))).await;
    (body.collect().await.unwrap().to_bytes().to_vec(), is_packed)
}

#[tokio::test]
async fn a_list_of_more_than_128_kib_is_one_member() {
    for (sizes, is_long) in
        [(vec![131_072], false), (vec![131_073], true), (vec![131_072, 1], true), (vec![700_000; 3], true)]
    {
        let pieces: Vec<_> = sizes.iter().map(|size| noise(7, *size)).collect();
        let (sent, is_packed) = packed_list(pieces.clone()).await;
        assert_eq!(is_packed, is_long, "{sizes:?}");
        let plain = if is_packed { unpacked(&sent) } else { sent.clone() };
        assert_eq!(plain, pieces.concat(), "{sizes:?}");
        assert!(!is_packed || sent.starts_with(HEAD));
    }
    let (whole, is_packed) = body(ProxyBody::full(noise(8, 131_073))).await;
    assert!(is_packed);
    assert_eq!(unpacked(&whole.collect().await.unwrap().to_bytes()), noise(8, 131_073));
}

#[tokio::test]
async fn an_aborted_list_ends_with_its_error() {
    let pieces = [Ok(segments(&[&noise(9, 200_000)])), Err(BoxError::from("cut"))];
    let (body, is_packed) = body(ProxyBody::stream(stream::iter(pieces))).await;
    assert!(is_packed && body.collect().await.is_err());
    let (body, is_packed) = super::body(ProxyBody::stream(stream::iter([Err(BoxError::from("cut"))]))).await;
    assert!(!is_packed && body.collect().await.is_err());
}

/// Whether the member ends with an empty non-final block, which makes readers return their data.
fn flushes(member: &[u8]) -> bool {
    let end = &member[member.len().saturating_sub(24)..];
    end.windows(4).any(|window| window == [0, 0, 0xff, 0xff])
}

#[test]
fn each_chunk_of_a_watch_is_a_member() {
    let mut members = Members::default();
    let large = noise(10, 200_000);
    let pieces = [segments(&[b"one", b"two"]), segments(&[&large, b"x"]), Segments::default()];
    let mut chain = Vec::new();
    for piece in &pieces {
        for member in [members.state(piece, false), Members::stored(piece)] {
            let member = bytes(&member);
            assert_eq!(unpacked(&member), bytes(piece));
            if !piece.is_empty() {
                assert!(flushes(&member), "{member:?}");
            }
            chain.extend(member);
        }
    }
    let mut plain = Vec::new();
    MultiGzDecoder::new(&chain[..]).read_to_end(&mut plain).unwrap();
    assert!(members.packer.is_some());
    members.state(&Segments::default(), true);
    assert!(members.packer.is_none(), "freed after the last initial events");
    let twice = |piece: &Segments| [bytes(piece), bytes(piece)].concat();
    assert_eq!(plain, pieces.iter().flat_map(twice).collect::<Vec<_>>());
}

#[test]
fn only_a_plain_gzip_token_enables_compression() {
    let of = |value| HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]);
    assert!(is_taken(&of("gzip")) && is_taken(&of("br, gzip")));
    assert!(!is_taken(&of("gzip;q=1.0")) && !is_taken(&of("*")) && !is_taken(&HeaderMap::new()));
    let mut headers = HeaderMap::new();
    mark(&mut headers);
    assert_eq!(headers[CONTENT_ENCODING], "gzip");
    assert_eq!(headers[VARY], "Accept-Encoding");
}
