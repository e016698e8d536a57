//! Delegates requests to upstream when there is no permit or no mirror that can serve them.

use http::header::ACCEPT_ENCODING;
use http::request::Parts;
use http::{Request, Response};
use hyper::body::Incoming;
use weir_core::Status;

use super::Proxy;
use crate::auth::NoPermit;
use crate::flow_control::Guest;
use crate::flow_control::fallback::{Place, Size};
use crate::handler::read::Outcome;
use crate::handler::upstream_watch::{self, Framing};
use crate::passthrough::PassReason;
use crate::request::{ReadRequest, drop_shards};
use crate::response::body::ProxyBody;
use crate::response::status;

impl Proxy {
    /// Passes a request without a permit through, for upstream to authorize. If the access review was
    /// inconclusive, a fallback limiter applies.
    pub(super) fn unpermitted(
        &self,
        (request, guest): (&ReadRequest, &Guest),
        reason: NoPermit,
    ) -> Result<Outcome, Status> {
        tracing::debug!(%reason, "no permit");
        let size = if request.info.name.is_empty() { Size::Small } else { Size::Object };
        let place = match reason {
            NoPermit::Crowded => {
                return Err(status::busy("too many requests wait for upstream to judge them"));
            }
            // Passing it through would request all shards just to see whether upstream denies it.
            NoPermit::Undecided if request.names_shards() => {
                return Err(status::busy("upstream cannot judge callers now"));
            }
            NoPermit::Undecided if request.is_watch() => Some(self.undecided.watch(guest.client())?),
            NoPermit::Undecided => Some(self.undecided.list(size, guest.client())?),
            NoPermit::NoToken | NoPermit::Impersonation | NoPermit::Denied | NoPermit::Unasked => None,
        };
        Ok(Outcome::Pass(PassReason::NoPermit, place))
    }

    pub(super) async fn pass(
        &self,
        (mut parts, body): (Parts, Incoming),
        (why, place): (PassReason, Option<Place>),
    ) -> Response<ProxyBody> {
        let read = ReadRequest::read(&parts);
        if read.as_ref().is_ok_and(|request| !request.names_shards()) && !drop_shards(&mut parts) {
            return status::outcome(&parts, &Status::bad_request("the query cannot be read"));
        }
        let is_watch = read.is_ok_and(|request| request.is_watch());
        if is_watch && place.is_some() {
            // The watch must end between two events, and compression hides their boundaries.
            parts.headers.remove(ACCEPT_ENCODING);
        }
        let request = Request::from_parts(parts, body);
        // A fallback read should be as reliable as one served from the mirror.
        let answer = match place.is_some() && !is_watch {
            true => self.passthrough.forward_read(request, why).await,
            false => self.passthrough.forward(request, why).await,
        };
        let (parts, body) = answer.into_parts();
        let framing = Framing::of(&parts).filter(|_| is_watch);
        let body = match framing {
            Some(framing) => upstream_watch::watch((body, why), framing, (self.drain.deadline(), place)),
            None => ProxyBody::Passed(Box::new((body, place))),
        };
        Response::from_parts(parts, body)
    }

    /// Forwards an unauthorized request without its shard selector to get upstream's own 4xx response. Any
    /// other response is replaced by 429.
    pub(super) async fn refusal(&self, mut parts: Parts, body: Incoming) -> Response<ProxyBody> {
        let busy = status::outcome(
            &parts,
            &status::busy("shardSelector needs a credential that weir can have judged"),
        );
        if !drop_shards(&mut parts) {
            return busy;
        }
        let answer = self.passthrough.forward(Request::from_parts(parts, body), PassReason::NoPermit).await;
        if answer.status().is_client_error() {
            answer.map(|body| ProxyBody::Passed(Box::new((body, None))))
        } else {
            busy
        }
    }
}
