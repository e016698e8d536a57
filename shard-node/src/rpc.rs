//! The gRPC service of a shard node: sessions, snapshots, logs, counts and windows of this process's mirrors.
//! Each method validates the request, calls the mirror's node and encodes the result; it decides nothing
//! itself.
//!
//! A read that the node cannot serve gets an `Unanswered` response, never a gRPC error. An error status means
//! that the peer violated the protocol or is not authorized, or that the process is shutting down.

mod access;
mod bulk;
pub mod feed;
mod list;
pub mod liveness;
mod log;
pub mod metrics;
pub mod mirrors;
mod sender;
mod session;
#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use tonic::{Request, Response, Status, Streaming};
use weir_core::message::{Counted, Unanswered};
use weir_core::statement::SourceId;
use weir_core::{MirrorId, SlotSet};
use weir_daemon::Lifecycle;
use weir_daemon::peer::Caller;
use weir_proto::read::{
    Count, CountAnswer, List, ListAnswer, Log, LogAnswer, MirrorWindow, WindowRequest, Windows,
};
use weir_proto::wire::shard_server::Shard;
use weir_proto::{Encoded, extensions, wire};

use self::access::Method;
use self::bulk::Bulk;
use self::metrics::ShardServiceMetrics;
use self::mirrors::ServedMirrors;
use self::sender::Answers;
use crate::host::Hosted;
use crate::shard::SessionId;
use crate::shard::cell::StoreStatus;

/// Serves the mirrors of this process. Clones share the same state.
#[derive(Clone, Debug)]
pub struct ShardService(Arc<Serving>);

#[derive(Debug)]
struct Serving {
    mirrors: ServedMirrors,
    lifecycle: Lifecycle,
    metrics: ShardServiceMetrics,
    bulk: Bulk,
    /// The last session id assigned. 0 is reserved for the in-process proxy.
    sessions: AtomicU64,
}

// === impl ShardService ===

impl ShardService {
    /// Creates the service. Sessions and response streams run as tasks of `lifecycle` and end at shutdown.
    pub fn new(mirrors: ServedMirrors, lifecycle: Lifecycle, metrics: ShardServiceMetrics) -> Self {
        let (bulk, sessions) = (Bulk::default(), AtomicU64::new(0));
        Self(Arc::new(Serving { mirrors, lifecycle, metrics, bulk, sessions }))
    }
}

#[tonic::async_trait]
impl Shard for ShardService {
    type SessionStream = Answers<Encoded<wire::FromNode>>;
    type ListStream = Answers<wire::ListAnswer>;
    type LogStream = Answers<wire::LogAnswer>;

    async fn session(
        &self,
        request: Request<Streaming<wire::ToNode>>,
    ) -> Result<Response<Self::SessionStream>, Status> {
        access::check(request.extensions(), Method::Session)?;
        let (out, answers) = sender::channel(&self.0.lifecycle);
        let session = session::run(self.0.clone(), request.into_inner(), out);
        self.0.lifecycle.spawn("session", session);
        Ok(Response::new(answers))
    }

    async fn list(&self, request: Request<wire::List>) -> Result<Response<Self::ListStream>, Status> {
        let caller = access::check(request.extensions(), Method::Read)?;
        let list = List::try_from(request.into_inner())?;
        let (out, answers) = sender::channel(&self.0.lifecycle);
        self.0.metrics.lists.inc();
        match self.0.find(&list.range.mirror, &list.range.slots) {
            Err(unanswered) => out.answer((&ListAnswer::Unanswered(unanswered)).into()),
            Ok(hosted) => {
                let request = list.resolve(hosted.spec.schema.table())?;
                let task = list::run((self.0.clone(), caller), hosted, request, out);
                self.0.lifecycle.spawn("list", task);
            }
        }
        Ok(Response::new(answers))
    }

    async fn log(&self, request: Request<wire::Log>) -> Result<Response<Self::LogStream>, Status> {
        let caller = access::check(request.extensions(), Method::Read)?;
        let log = Log::try_from(request.into_inner())?;
        let (out, answers) = sender::channel(&self.0.lifecycle);
        self.0.metrics.logs.inc();
        match self.0.find(&log.range.mirror, &log.range.slots) {
            Err(unanswered) => out.answer((&LogAnswer::Unanswered(unanswered)).into()),
            Ok(hosted) => {
                let request = log.resolve(hosted.spec.schema.table())?;
                let task = log::run((self.0.clone(), caller), hosted, request, out);
                self.0.lifecycle.spawn("log", task);
            }
        }
        Ok(Response::new(answers))
    }

    async fn count(&self, request: Request<wire::Count>) -> Result<Response<wire::CountAnswer>, Status> {
        let caller = access::check(request.extensions(), Method::Read)?;
        let wants_checksum = extensions::wants_checksum(&request);
        let count = Count::try_from(request.into_inner())?;
        if wants_checksum {
            return Ok(self.0.checksum(caller, &count).await);
        }
        let found = self.0.find(&count.range.mirror, &count.range.slots);
        let counted = match found {
            Ok(hosted) => {
                self.0.bulk.count(caller, (&hosted.cell, count.resolve(hosted.spec.schema.table())?)).await
            }
            Err(unanswered) => Err(unanswered),
        };
        let answer = match counted {
            Ok(counted) => CountAnswer::Counted(counted),
            Err(unanswered) => CountAnswer::Unanswered(unanswered),
        };
        Ok(Response::new((&answer).into()))
    }

    async fn window(&self, request: Request<wire::WindowRequest>) -> Result<Response<wire::Windows>, Status> {
        access::check(request.extensions(), Method::Read)?;
        let WindowRequest(wanted) = request.into_inner().try_into()?;
        let windows = self.0.windows(&wanted);
        Ok(Response::new((&windows).into()))
    }
}

// === impl Serving ===

impl Serving {
    /// Allocates a session id that is unique in this process.
    fn session_id(&self) -> SessionId {
        SessionId(self.sessions.fetch_add(1, Ordering::Relaxed) + 1)
    }

    /// Looks up the mirror of a request. Fails unless this node has it and holds all the slots.
    fn find(&self, mirror: &MirrorId, slots: &SlotSet) -> Result<Arc<Hosted>, Unanswered> {
        if !self.mirrors.slots().covers(slots) {
            return Err(Unanswered::NotMine);
        }
        self.mirrors.hosted(mirror).ok_or(Unanswered::Empty)
    }

    /// Responds to a `Count` that requests a checksum. No objects are counted.
    async fn checksum(&self, caller: Caller, count: &Count) -> Response<wire::CountAnswer> {
        let checksum = async {
            let hosted = self.find(&count.range.mirror, &count.range.slots)?;
            if count.range.slots != hosted.cell.slots() {
                return Err(Unanswered::NotMine);
            }
            let _permit = self.bulk.enter(caller).await;
            hosted.cell.checksum(count.history, count.at).await
        };
        match checksum.await {
            Ok(checksum) => {
                let mut response = Response::new((&CountAnswer::Counted(Counted::default())).into());
                extensions::set_checksum(&mut response, checksum);
                response
            }
            Err(unanswered) => Response::new((&CountAnswer::Unanswered(unanswered)).into()),
        }
    }

    /// The windows of the `wanted` mirrors, or of all mirrors if it is empty.
    fn windows(&self, wanted: &[MirrorId]) -> Windows {
        let hosted = match wanted {
            [] => self.mirrors.all(),
            wanted => wanted.iter().filter_map(|mirror| self.mirrors.hosted(mirror)).collect(),
        };
        let mirrors = hosted.iter().map(|hosted| window(hosted)).collect();
        Windows { slots: self.mirrors.slots(), mirrors }
    }
}

fn window(hosted: &Hosted) -> MirrorWindow {
    let StoreStatus { history, source, window, writer } = hosted.cell.status();
    MirrorWindow {
        mirror: hosted.id().clone(),
        source: source.unwrap_or(SourceId(0)),
        window,
        history,
        writer,
    }
}
