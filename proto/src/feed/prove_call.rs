//! The three requests that share the method `Feed.Prove`, and their responses. Metadata tells them apart.

use tonic::{Code, Request, Response, Status};
use weir_core::{History, MirrorId};

use super::{Proof, Prove};
use crate::error::ProtocolError;
use crate::metadata::{
    COMPARE, EXPECTED_OBJECTS, HISTORY, OUT_OF_MEMORY, PROMPT, VERIFIED, number, set_flag,
};
use crate::parts::required;
use crate::relist::RoutineRelist;
use crate::wire;

/// A call of `Feed.Prove`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProveRequest {
    /// Probes upstream. The response is a [`ProveResponse`].
    Probe {
        /// The probe.
        prove: Prove,
        /// Whether a probe for the revision is sent without a pause for further callers.
        is_prompt: bool,
        /// The number of objects that the caller expects in the scope, if it knows.
        expected_objects: Option<usize>,
    },
    /// Compares all replicas of a mirror with upstream. The response is a [`CompareResponse`].
    Compare(MirrorId),
    /// Asks for the [`FeedStatus`] of a mirror, which costs upstream nothing.
    Status(MirrorId),
}

/// A proof, with the history that it belongs to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProveResponse {
    /// The proof.
    pub proof: Proof,
    /// The feed's history.
    pub history: History,
}

/// The result of a comparison.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CompareResponse {
    /// The history and revision that were compared. The revision is no proof of freshness.
    pub compared: ProveResponse,
    /// The number of shard replicas that differ from upstream.
    pub differing_replicas: usize,
}

/// A node's status of a mirror's feed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeedStatus {
    /// Whether the node runs the feed, and whether that has verified its history.
    pub state: FeedState,
    /// Whether the node refuses the mirror for lack of memory.
    pub lacks_memory: bool,
    /// The feed's latest routine relist, which the node remembers for a while after the feed has ended.
    pub relist: Option<RoutineRelist>,
}

/// The state of a mirror's feed on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FeedState {
    /// The node runs no feed of the mirror.
    Absent,
    /// The feed has no watch, or a check for a restore is pending. A call that is lost gives this state too.
    Unverified,
    /// The feed has verified its history. The revision is its position, and no proof of freshness.
    Verified(ProveResponse),
}

impl ProveRequest {
    /// A request for a probe without hints.
    pub fn probe(prove: Prove) -> Self {
        Self::Probe { prove, is_prompt: false, expected_objects: None }
    }

    /// Encodes the call.
    pub fn to_request(&self) -> Request<wire::Prove> {
        let flagged = |prove: &Prove, key, is_set| {
            let mut request = Request::new(wire::Prove::from(prove));
            set_flag(request.metadata_mut(), key, is_set);
            request
        };
        match self {
            Self::Probe { prove, is_prompt, expected_objects } => {
                let mut request = flagged(prove, PROMPT, *is_prompt);
                if let Some(objects) = *expected_objects {
                    request.metadata_mut().insert(EXPECTED_OBJECTS, objects.into());
                }
                request
            }
            Self::Compare(mirror) => flagged(&Prove::revision(mirror.clone()), COMPARE, true),
            Self::Status(mirror) => flagged(&Prove::revision(mirror.clone()), VERIFIED, true),
        }
    }

    /// Validates a call.
    pub fn from_request(request: Request<wire::Prove>) -> Result<Self, ProtocolError> {
        let (metadata, _, prove) = request.into_parts();
        let prove = Prove::try_from(prove)?;
        Ok(if metadata.contains_key(VERIFIED) {
            Self::Status(prove.mirror)
        } else if metadata.contains_key(COMPARE) {
            Self::Compare(prove.mirror)
        } else {
            let expected_objects = number(&metadata, EXPECTED_OBJECTS);
            Self::Probe { prove, is_prompt: metadata.contains_key(PROMPT), expected_objects }
        })
    }
}

impl ProveResponse {
    /// Encodes the response.
    pub fn to_response(&self) -> Response<wire::Proof> {
        let mut response = Response::new(wire::Proof::from(&self.proof));
        response.metadata_mut().insert(HISTORY, self.history.get().into());
        response
    }

    /// Validates a response.
    pub fn from_response(response: Response<wire::Proof>) -> Result<Self, ProtocolError> {
        let history = History::new(required(number(response.metadata(), HISTORY), HISTORY)?);
        Ok(Self { proof: response.into_inner().try_into()?, history })
    }
}

impl CompareResponse {
    /// Encodes the response.
    pub fn to_response(&self) -> Response<wire::Proof> {
        let mut response = self.compared.to_response();
        response.metadata_mut().insert(COMPARE, self.differing_replicas.into());
        response
    }

    /// Validates a response.
    pub fn from_response(response: Response<wire::Proof>) -> Result<Self, ProtocolError> {
        let differing_replicas = required(number(response.metadata(), COMPARE), COMPARE)?;
        Ok(Self { compared: ProveResponse::from_response(response)?, differing_replicas })
    }
}

impl FeedStatus {
    /// Encodes the status as the result of the call, which is an error unless the feed is verified.
    pub fn to_result(&self) -> Result<Response<wire::Proof>, Status> {
        let mut result = match &self.state {
            FeedState::Absent => Err(Status::failed_precondition("this node runs no feed of the mirror")),
            FeedState::Unverified => {
                Err(Status::unavailable("the feed has not verified its history since a break in contact"))
            }
            FeedState::Verified(response) => Ok(response.to_response()),
        };
        let metadata = result.as_mut().map_or_else(Status::metadata_mut, Response::metadata_mut);
        set_flag(metadata, OUT_OF_MEMORY, self.lacks_memory);
        if let Some(relist) = self.relist {
            relist.write(metadata);
        }
        result
    }

    /// Validates the result of a call.
    pub fn from_result(result: Result<Response<wire::Proof>, Status>) -> Result<Self, ProtocolError> {
        let metadata = result.as_ref().map_or_else(Status::metadata, Response::metadata);
        let lacks_memory = metadata.contains_key(OUT_OF_MEMORY);
        let relist = RoutineRelist::read(metadata);
        let state = match result {
            Ok(response) => FeedState::Verified(ProveResponse::from_response(response)?),
            Err(status) if status.code() == Code::FailedPrecondition => FeedState::Absent,
            Err(_) => FeedState::Unverified,
        };
        Ok(Self { state, lacks_memory, relist })
    }
}
