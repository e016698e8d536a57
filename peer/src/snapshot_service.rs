//! The server's end of `Snapshots.Read`: turns a stream of encoded messages into a gRPC response.

use futures_util::stream::{self, BoxStream, StreamExt};
use http::header::CONTENT_TYPE;
use http::{HeaderMap, Request, Response};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Frame, Incoming};
use tonic::Status;
use tonic::metadata::GRPC_CONTENT_TYPE;
use weir_proto::BufList;

/// The path of the method.
pub(crate) const PATH: &str = "/weir.v1.Snapshots/Read";

/// The body of every response of the peer server.
pub(crate) type ResponseBody = UnsyncBoxBody<BufList, Status>;

/// Messages with their gRPC prefix. An error ends the response with that status.
pub type EncodedMessages = BoxStream<'static, Result<BufList, Status>>;

/// The `Snapshots` service. Unlike the generated trait, it sends objects by reference.
pub trait SnapshotService: Send + Sync + 'static {
    /// Responds to the `List` messages in the request's body. The result is polled only as fast as the caller
    /// reads.
    fn read(&self, request: Request<Incoming>) -> Result<EncodedMessages, Status>;
}

pub(crate) fn respond(service: &impl SnapshotService, request: Request<Incoming>) -> Response<ResponseBody> {
    let messages = match service.read(request) {
        Ok(messages) => messages,
        Err(status) => return status.into_http(),
    };
    // hyper stops at the first trailers.
    let frames = messages.chain(stream::iter([Err(Status::ok(""))])).map(frame).map(Ok::<_, Status>);
    let mut response = Response::new(StreamBody::new(frames).boxed_unsync());
    response.headers_mut().insert(CONTENT_TYPE, GRPC_CONTENT_TYPE);
    response
}

fn frame(message: Result<BufList, Status>) -> Frame<BufList> {
    match message {
        Ok(message) => Frame::data(message),
        Err(status) => {
            let mut trailers = HeaderMap::new();
            // Only the message can fail to encode, and the code is added before it.
            let _ = status.add_header(&mut trailers);
            Frame::trailers(trailers)
        }
    }
}
