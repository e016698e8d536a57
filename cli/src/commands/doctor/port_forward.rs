//! Reaches a port of a pod through the apiserver and the kubelet, which no NetworkPolicy prevents.
//!
//! The transport is a WebSocket. The first byte of each message names its channel, and each channel begins with the port.

use std::io;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use weir_upstream::internal::upgrade_as_weir;
use weir_upstream::{BoxError, ForwardError, Upstream};

use super::requests;

const FINAL: u8 = 0x80;
const BINARY: u8 = 0x2;
const CLOSE: u8 = 0x8;
const MASKED: u8 = 0x80;
const DATA_CHANNEL: u8 = 0;
const ERROR_CHANNEL: u8 = 1;
/// Container runtimes send whole messages of at most 32 KiB.
const MAX_FRAME_BYTES: u64 = 1 << 20;

/// Runs `exchange` on a connection to `port` of the pod at `pod_path`. The caller sets the timeout.
pub(super) async fn with_connection<T>(
    upstream: &Upstream,
    pod_path: &str,
    port: u16,
    exchange: impl AsyncFnOnce(DuplexStream) -> Result<T, BoxError>,
) -> Result<T, BoxError> {
    let request = Request::get(format!("{pod_path}/portforward?ports={port}"))
        .header(header::CONNECTION, "Upgrade")
        .header(header::UPGRADE, "websocket")
        .header(header::SEC_WEBSOCKET_VERSION, "13")
        .header(header::SEC_WEBSOCKET_KEY, STANDARD.encode(rand::random::<[u8; 16]>()))
        .header(header::SEC_WEBSOCKET_PROTOCOL, "v4.channel.k8s.io")
        .body(Empty::new().map_err(BoxError::from).boxed_unsync())?;
    let mut response = Box::pin(upgrade_as_weir(upstream, request)).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        requests::read(async { Ok::<_, ForwardError>(response) }).await?;
        return Err("the server did not switch to WebSocket".into());
    }
    let (from_pod, to_pod) = tokio::io::split(TokioIo::new(hyper::upgrade::on(&mut response).await?));
    let (near, far) = tokio::io::duplex(64 << 10);
    let (from_caller, to_caller) = tokio::io::split(far);
    tokio::select! {
        biased;
        result = exchange(near) => result,
        Err(error) = send(from_caller, to_pod) => Err(error.into()),
        Err(error) = receive(from_pod, to_caller) => Err(error.into()),
    }
}

/// Requests are short, so every frame has the one-byte form of its length.
async fn send(mut data: impl AsyncRead + Unpin, mut socket: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut message = [DATA_CHANNEL; 125];
    while let count @ 1.. = data.read(&mut message[1..]).await? {
        let mask: [u8; 4] = rand::random();
        let mut frame = vec![FINAL | BINARY, MASKED | u8::try_from(count + 1).map_err(io::Error::other)?];
        frame.extend(mask);
        frame.extend(message[..=count].iter().zip(mask.iter().cycle()).map(|(byte, mask)| byte ^ mask));
        socket.write_all(&frame).await?;
        socket.flush().await?;
    }
    Ok(())
}

/// The end of the socket only ends the data, whose reader knows whether it is complete.
async fn receive(mut socket: impl AsyncRead + Unpin, mut data: impl AsyncWrite + Unpin) -> io::Result<()> {
    let mut has_port = [false; 2];
    while let Ok((opcode, payload)) = read_frame(&mut socket).await {
        match (opcode, payload.split_first()) {
            (CLOSE, _) => break,
            (BINARY, Some((&channel @ (DATA_CHANNEL | ERROR_CHANNEL), _)))
                if !has_port[usize::from(channel)] =>
            {
                has_port[usize::from(channel)] = true;
            }
            (BINARY, Some((&DATA_CHANNEL, bytes))) => data.write_all(bytes).await?,
            (BINARY, Some((&ERROR_CHANNEL, text))) => {
                return Err(io::Error::other(String::from_utf8_lossy(text)));
            }
            _ => {}
        }
    }
    data.shutdown().await
}

/// Returns the opcode and the payload.
async fn read_frame(socket: &mut (impl AsyncRead + Unpin)) -> io::Result<(u8, Vec<u8>)> {
    let opcode = socket.read_u8().await? & !FINAL;
    let length = match socket.read_u8().await? {
        126 => socket.read_u16().await?.into(),
        127 => socket.read_u64().await?,
        length => length.into(),
    };
    if length > MAX_FRAME_BYTES {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut payload = Vec::new();
    socket.take(length).read_to_end(&mut payload).await?;
    Ok((opcode, payload))
}
