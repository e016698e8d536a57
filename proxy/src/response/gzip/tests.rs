//! Tests that gzip applies to the same responses as upstream's and round-trips.

use std::io::Read;

use flate2::bufread::GzDecoder;
use http_body_util::BodyExt;
use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};

use super::*;

fn segments(parts: &[&[u8]]) -> Segments {
    let mut segments = Segments::default();
    parts.iter().for_each(|part| segments.push(Bytes::copy_from_slice(part)));
    segments
}

fn bytes(segments: &Segments) -> Vec<u8> {
    segments.parts().flat_map(|part| part.to_vec()).collect()
}

fn decompress(compressed: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let mut member = GzDecoder::new(compressed);
    member.read_to_end(&mut plain).unwrap();
    assert!(member.into_inner().is_empty(), "one member");
    plain
}

/// Partly compressible bytes.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = SmallRng::seed_from_u64(seed);
    (0..length).map(|at| if at % 3 == 0 { random.random() } else { b'a' }).collect()
}

async fn compressed_list(chunks: Vec<Vec<u8>>) -> (Vec<u8>, bool) {
    let chunks = chunks.into_iter().map(|chunk| Ok(segments(&[&chunk])));
    let (body, is_compressed) = compress(ProxyBody::stream(stream::iter(chunks.collect::<Vec<_>>()))).await;
    (body.collect().await.unwrap().to_bytes().to_vec(), is_compressed)
}

#[tokio::test]
async fn a_list_of_more_than_128_kib_is_one_member() {
    for (sizes, is_long) in
        [(vec![131_072], false), (vec![131_073], true), (vec![131_072, 1], true), (vec![700_000; 3], true)]
    {
        let chunks: Vec<_> = sizes.iter().map(|size| noise(7, *size)).collect();
        let (sent, is_compressed) = compressed_list(chunks.clone()).await;
        assert_eq!(is_compressed, is_long, "{sizes:?}");
        let plain = if is_compressed { decompress(&sent) } else { sent.clone() };
        assert_eq!(plain, chunks.concat(), "{sizes:?}");
        assert!(!is_compressed || sent.starts_with(MEMBER_HEADER));
    }
    let (whole, is_compressed) = compress(ProxyBody::full(noise(8, 131_073))).await;
    assert!(is_compressed);
    assert_eq!(decompress(&whole.collect().await.unwrap().to_bytes()), noise(8, 131_073));
}

#[tokio::test]
async fn an_aborted_list_ends_with_its_error() {
    let chunks = [Ok(segments(&[&noise(9, 200_000)])), Err(BoxError::from("cut"))];
    let (body, is_compressed) = compress(ProxyBody::stream(stream::iter(chunks))).await;
    assert!(is_compressed && body.collect().await.is_err());
    let (body, is_compressed) = compress(ProxyBody::stream(stream::iter([Err(BoxError::from("cut"))]))).await;
    assert!(!is_compressed && body.collect().await.is_err());
}

#[tokio::test]
async fn blocks_in_any_order_are_one_member_that_can_be_read_as_it_arrives() {
    let large = noise(10, 200_000);
    let exact = noise(11, 65_535);
    let chunks = [
        segments(&[b"one", b"two"]),
        segments(&[b"x", &large, b"x"]),
        Segments::default(),
        segments(&[&exact]),
    ];
    let blocks = chunks
        .iter()
        .flat_map(|chunk| [(chunk, block::compressed(chunk).into()), (chunk, block::stored(chunk))]);
    let (plain, blocks): (Vec<_>, Vec<_>) =
        blocks.rev().map(|(chunk, block)| (bytes(chunk), Ok(block))).unzip();
    let one_by_one = stream::iter(blocks).then(async |block| {
        tokio::task::yield_now().await;
        block
    });
    let mut body = member(ProxyBody::stream(one_by_one));
    let mut sent = Vec::new();
    for count in 1..=plain.len() {
        sent.extend(bytes(&body.frame().await.unwrap().unwrap().into_data().unwrap()));
        assert!(sent.ends_with(&[0, 0, 0xff, 0xff]), "Go's reader needs an empty block");
        let mut so_far = Vec::new();
        assert!(GzDecoder::new(&sent[..]).read_to_end(&mut so_far).is_err(), "the member is still open");
        assert!(so_far == plain[..count].concat(), "after block {count}");
    }
    sent.extend(body.collect().await.unwrap().to_bytes());
    assert!(decompress(&sent) == plain.concat());
    let empty = member(ProxyBody::stream(stream::empty()));
    assert_eq!(decompress(&empty.collect().await.unwrap().to_bytes()), b"");
}

#[test]
fn only_a_plain_gzip_token_enables_compression() {
    let of = |value| HeaderMap::from_iter([(ACCEPT_ENCODING, HeaderValue::from_static(value))]);
    assert!(is_accepted(&of("gzip")) && is_accepted(&of("br, gzip")));
    assert!(!is_accepted(&of("gzip;q=1.0")) && !is_accepted(&of("*")) && !is_accepted(&HeaderMap::new()));
    let mut headers = HeaderMap::new();
    set_headers(&mut headers);
    assert_eq!(headers[CONTENT_ENCODING], "gzip");
    assert_eq!(headers[VARY], "Accept-Encoding");
}
