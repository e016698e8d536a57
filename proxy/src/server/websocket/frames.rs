//! Writes a watch's WebSocket frames, and reads the client's.
//!
//! tungstenite encodes and parses the headers. Its stream is not used, because that keeps the buffers of the largest
//! message for hours, and answers a close frame otherwise than upstream.

use std::io::{self, Cursor};

use bytes::Buf;
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio_tungstenite::tungstenite::protocol::frame::FrameHeader;
use tokio_tungstenite::tungstenite::protocol::frame::coding::{CloseCode, Control, Data, OpCode};
use weir_core::mirror::Format;

use crate::response::body::Segments;

/// The longest payload of a control frame.
const MAX_CONTROL_BYTES: u64 = 125;
/// The size of the length before each event in protobuf.
const LENGTH_BYTES: usize = 4;

/// A frame of the client that needs a response.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum ClientFrame {
    Ping(Vec<u8>),
    Close,
    /// A violation of the protocol: a frame without a mask or with a reserved opcode, or an overlong control frame.
    Invalid,
}

/// Reads up to the next frame that needs a response, and discards the others. Not cancel safe.
pub(super) async fn read_from_client(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<ClientFrame> {
    loop {
        let Some((header, length)) = read_header(reader).await? else { return Ok(ClientFrame::Invalid) };
        let Some(mask) = header.mask else { return Ok(ClientFrame::Invalid) };
        let mut payload = (&mut *reader).take(length);
        match header.opcode {
            OpCode::Control(Control::Close) => return Ok(ClientFrame::Close),
            OpCode::Control(_) if length > MAX_CONTROL_BYTES => return Ok(ClientFrame::Invalid),
            OpCode::Control(Control::Ping) => {
                let mut masked = Vec::new();
                payload.read_to_end(&mut masked).await?;
                let unmasked = masked.iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask);
                return Ok(ClientFrame::Ping(unmasked.collect()));
            }
            OpCode::Control(_) | OpCode::Data(_) => {
                tokio::io::copy(&mut payload, &mut tokio::io::sink()).await?;
            }
        }
    }
}

/// Reads a header, which has at most 14 bytes, and returns it with the length of its payload. `None` if its opcode is
/// reserved.
async fn read_header(reader: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<(FrameHeader, u64)>> {
    let mut bytes = Vec::new();
    loop {
        bytes.push(reader.read_u8().await?);
        let Ok(header) = FrameHeader::parse(&mut Cursor::new(&bytes)) else { return Ok(None) };
        if header.is_some() {
            return Ok(header);
        }
    }
}

/// Adds `data` to the start of an event in `unsent`, and returns a frame for each complete event: JSON as text with its
/// newline, and protobuf as binary without its length. The frames share the events' bytes with other watches.
pub(super) fn take_events(unsent: &mut Segments, data: &Segments, format: Format) -> io::Result<Segments> {
    let (kind, prefix) = if format == Format::Json { (Data::Text, 0) } else { (Data::Binary, LENGTH_BYTES) };
    let mut frames = Segments::default();
    for mut part in data.parts() {
        while let Some(end) = end_of_event(unsent, &part, format) {
            let mut event = std::mem::take(unsent);
            event.push(part.split_to(end));
            event.advance(prefix);
            frames.push(header(OpCode::Data(kind), event.len())?.into());
            frames.extend([event]);
        }
        unsent.push(part);
    }
    Ok(frames)
}

/// Where the event that begins with `start` ends in `part`, if it does.
fn end_of_event(start: &Segments, part: &[u8], format: Format) -> Option<usize> {
    match format {
        Format::Json => Some(part.iter().position(|byte| *byte == b'\n')? + 1),
        Format::Protobuf => {
            let mut bytes = start.slices().flatten().chain(part).copied();
            let length = u32::from_be_bytes([bytes.next()?, bytes.next()?, bytes.next()?, bytes.next()?]);
            Some(LENGTH_BYTES + usize::try_from(length).ok()? - start.len()).filter(|end| *end <= part.len())
        }
    }
}

pub(super) fn pong(payload: &[u8]) -> io::Result<Vec<u8>> {
    control(Control::Pong, payload)
}

pub(super) fn close(code: CloseCode) -> io::Result<Vec<u8>> {
    control(Control::Close, &u16::from(code).to_be_bytes())
}

fn control(kind: Control, payload: &[u8]) -> io::Result<Vec<u8>> {
    Ok([&header(OpCode::Control(kind), payload.len())?, payload].concat())
}

fn header(opcode: OpCode, length: usize) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    FrameHeader { opcode, ..FrameHeader::default() }
        .format(length as u64, &mut bytes)
        .map_err(io::Error::other)?;
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;

    #[test]
    fn each_event_is_one_frame_wherever_the_body_is_cut() {
        let cases: [(Format, &[u8], &[u8]); 2] = [
            (Format::Json, b"{}\n[1]\n", b"\x81\x03{}\n\x81\x04[1]\n"),
            (Format::Protobuf, b"\0\0\0\x02a\n\0\0\0\x01b", b"\x82\x02a\n\x82\x01b"),
        ];
        for (format, body, expected) in cases {
            for size in 1..=body.len() {
                let mut unsent = Segments::default();
                let mut frames = Vec::new();
                for chunk in body.chunks(size) {
                    let taken = take_events(&mut unsent, &Bytes::from_static(chunk).into(), format).unwrap();
                    frames.extend(taken.parts().flatten());
                }
                assert_eq!(frames, expected, "{format:?} in chunks of {size}");
            }
        }
    }

    #[test]
    fn a_frame_shares_the_bytes_of_its_event() {
        let event = Bytes::from_static(b"{}\n");
        let frame = take_events(&mut Segments::default(), &event.clone().into(), Format::Json).unwrap();
        assert_eq!(frame.slices().last().unwrap().as_ptr(), event.as_ptr());
    }

    #[tokio::test]
    async fn data_of_any_length_is_skipped() {
        let long_text = [&b"\x81\xfe\x01\x00mask"[..], &[0x88; 256]].concat();
        let input = [&long_text[..], b"\x89\x82\x01\x02\x03\x04ik", b"\x81\x00"].concat();
        let mut reader = &input[..];
        assert_eq!(read_from_client(&mut reader).await.unwrap(), ClientFrame::Ping(b"hi".to_vec()));
        assert_eq!(read_from_client(&mut reader).await.unwrap(), ClientFrame::Invalid);
        assert!(read_from_client(&mut reader).await.is_err());
    }

    #[tokio::test]
    async fn a_reserved_opcode_and_an_overlong_ping_are_invalid() {
        for mut input in [&b"\x83\x80mask"[..], b"\x8b\x80mask", b"\x89\xfe\x00\x7emask"] {
            assert_eq!(read_from_client(&mut input).await.unwrap(), ClientFrame::Invalid);
        }
    }
}
