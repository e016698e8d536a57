//! Reaches a port of a pod through the apiserver and the kubelet, which no NetworkPolicy prevents.
//!
//! The transport is a WebSocket. The first byte of each message names its channel, and each channel begins with the port.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use futures_util::{Sink, SinkExt, Stream, StreamExt};
use http::{Request, StatusCode, header};
use http_body_util::{BodyExt, Empty};
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio_tungstenite::WebSocketStream;
use tokio_tungstenite::tungstenite::{Error, Message, protocol::Role};
use weir_upstream::{BoxError, ForwardError, Upstream};

use super::requests;

const DATA_CHANNEL: u8 = 0;
const ERROR_CHANNEL: u8 = 1;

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
    let mut response = Box::pin(upstream.upgrade_as_weir(request)).await?;
    if response.status() != StatusCode::SWITCHING_PROTOCOLS {
        requests::read(async { Ok::<_, ForwardError>(response) }).await?;
        return Err("the server did not switch to WebSocket".into());
    }
    let socket = TokioIo::new(hyper::upgrade::on(&mut response).await?);
    let (to_pod, from_pod) = WebSocketStream::from_raw_socket(socket, Role::Client, None).await.split();
    let (near, far) = tokio::io::duplex(64 << 10);
    let (from_caller, to_caller) = tokio::io::split(far);
    tokio::select! {
        biased;
        result = exchange(near) => result,
        Err(error) = send(from_caller, to_pod) => Err(error),
        Err(error) = receive(from_pod, to_caller) => Err(error),
    }
}

async fn send(
    mut data: impl AsyncRead + Unpin,
    mut socket: impl Sink<Message, Error = Error> + Unpin,
) -> Result<(), BoxError> {
    let mut message = [DATA_CHANNEL; 512];
    while let count @ 1.. = data.read(&mut message[1..]).await? {
        socket.send(Message::binary(message[..=count].to_vec())).await?;
    }
    Ok(())
}

/// The end of the socket only ends the data, whose reader knows whether it is complete.
async fn receive(
    mut socket: impl Stream<Item = Result<Message, Error>> + Unpin,
    mut data: impl AsyncWrite + Unpin,
) -> Result<(), BoxError> {
    let mut has_port = [false; 2];
    while let Some(Ok(message)) = socket.next().await {
        let Message::Binary(payload) = message else { continue };
        match payload.split_first() {
            Some((&channel @ (DATA_CHANNEL | ERROR_CHANNEL), _)) if !has_port[usize::from(channel)] => {
                has_port[usize::from(channel)] = true;
            }
            Some((&DATA_CHANNEL, bytes)) => data.write_all(bytes).await?,
            Some((&ERROR_CHANNEL, text)) => return Err(String::from_utf8_lossy(text).into()),
            _ => {}
        }
    }
    Ok(data.shutdown().await?)
}
