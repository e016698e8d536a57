//! The metadata of every call. Like the golden files, these texts are on the wire and must not change.

use tonic::metadata::MetadataMap;
use tonic::{Code, Response, Status};
use weir_core::interest::Scope;
use weir_core::message::ShardReadError;
use weir_core::{Checksum, History, SlotSet, SourceId};
use weir_proto::feed::{
    CompareResponse, FeedState, FeedStatus, Proof, Prove, ProveRequest, ProveResponse, Subscribe,
    SubscribeRequest,
};
use weir_proto::read::{ChecksumResponse, Count, CountCall, WindowPoll};
use weir_proto::{
    Demand, DemandReport, FollowedReports, MirrorRange, NamedInterest, ProtocolError, ProtocolRange,
    RoutineRelist,
};

use crate::samples::{pods, rv};

/// The entries as `key=value`, sorted.
fn text(metadata: &MetadataMap) -> String {
    let headers = metadata.clone().into_headers();
    let mut entries: Vec<_> =
        headers.iter().map(|(key, value)| format!("{key}={}", value.to_str().unwrap())).collect();
    entries.sort();
    entries.join(", ")
}

fn range() -> MirrorRange {
    MirrorRange { mirror: pods(), slots: SlotSet::ALL }
}

fn proven() -> ProveResponse {
    let proof =
        Proof { source: SourceId(7), revision: rv(9), asked_at: rv(8), entries: None, can_tick: true };
    ProveResponse { proof, history: History::new(2) }
}

#[test]
fn metadata_tells_the_requests_of_prove_apart() {
    let prove = Prove::revision(pods());
    let probe = |is_prompt, expected_objects| ProveRequest::Probe {
        prove: prove.clone(),
        is_prompt,
        expected_objects,
    };
    for (call, metadata) in [
        (probe(false, None), ""),
        (probe(true, None), "weir-prompt=1"),
        (probe(false, Some(0)), "weir-expected-objects=0"),
        (probe(false, Some(40)), "weir-expected-objects=40"),
        (ProveRequest::Compare(pods()), "weir-compare=1"),
        (ProveRequest::Status(pods()), "weir-verified=1"),
    ] {
        let request = call.to_request();
        assert_eq!(text(request.metadata()), metadata);
        assert_eq!(Prove::try_from(request.get_ref().clone()).as_ref(), Ok(&prove));
        assert_eq!(ProveRequest::from_request(request), Ok(call));
    }
}

#[test]
fn a_proof_and_a_comparison_name_their_history() {
    assert_eq!(text(proven().to_response().metadata()), "weir-history=2");
    assert_eq!(ProveResponse::from_response(proven().to_response()), Ok(proven()));
    let bare = Response::new(proven().to_response().into_inner());
    assert_eq!(ProveResponse::from_response(bare), Err(ProtocolError::Missing("weir-history")));

    let comparison = CompareResponse { compared: proven(), differing_replicas: 3 };
    assert_eq!(text(comparison.to_response().metadata()), "weir-compare=3, weir-history=2");
    assert_eq!(CompareResponse::from_response(comparison.to_response()), Ok(comparison));
    assert_eq!(
        CompareResponse::from_response(proven().to_response()),
        Err(ProtocolError::Missing("weir-compare"))
    );
}

#[test]
fn a_feeds_status_travels_on_responses_and_on_errors() {
    let history = History::new(2);
    let expired = RoutineRelist::Expired { history, from: rv(100), to: rv(180), below: rv(7) };
    let redefined = RoutineRelist::Redefined(history);
    for (state, lacks_memory, relist, code, metadata) in [
        (
            FeedState::Verified(proven()),
            false,
            Some(redefined),
            None,
            "weir-history=2, weir-relist=redefined 2",
        ),
        (FeedState::Absent, true, None, Some(Code::FailedPrecondition), "weir-out-of-memory=1"),
        (
            FeedState::Unverified,
            false,
            Some(expired),
            Some(Code::Unavailable),
            "weir-expiry-bin=CAc, weir-relist=expired 2 100 180",
        ),
    ] {
        let status = FeedStatus { state, lacks_memory, relist };
        let result = status.to_result();
        assert_eq!(result.as_ref().err().map(Status::code), code);
        assert_eq!(text(result.as_ref().map_or_else(Status::metadata, Response::metadata)), metadata);
        assert_eq!(FeedStatus::from_result(result), Ok(status));
    }
}

#[test]
fn a_passive_subscription_has_a_flag() {
    for (is_passive, metadata) in [(false, ""), (true, "weir-passive=1")] {
        let versions = ProtocolRange::OURS;
        let subscribe =
            Subscribe { versions, range: range(), after: None, history: History::FIRST, writer: None };
        let call = SubscribeRequest { subscribe, is_passive };
        assert_eq!(text(call.to_request().metadata()), metadata);
        assert_eq!(SubscribeRequest::from_request(call.to_request()), Ok(call));
    }
}

#[test]
fn a_checksum_travels_on_a_count() {
    let interest = NamedInterest::all_of(Scope::default());
    let count =
        Count { range: range(), interest, at: rv(9), from: None, at_most: 1, history: History::FIRST };
    for (call, metadata) in
        [(CountCall::Objects(count.clone()), ""), (CountCall::Checksum(count), "weir-checksum=1")]
    {
        assert_eq!(text(call.to_request().metadata()), metadata);
        assert_eq!(CountCall::from_request(call.to_request()), Ok(call));
    }
    let highest = ChecksumResponse(Ok(Checksum::new(u64::MAX)));
    for (response, metadata) in
        [(highest, "weir-checksum=18446744073709551615"), (ChecksumResponse(Err(ShardReadError::Empty)), "")]
    {
        assert_eq!(text(response.to_response().metadata()), metadata);
        assert_eq!(ChecksumResponse::from_response(response.to_response()), Ok(response));
    }
    let bare = Response::new(highest.to_response().into_inner());
    assert_eq!(ChecksumResponse::from_response(bare), Err(ProtocolError::Missing("weir-checksum")));
}

#[test]
fn a_window_call_carries_a_poll_or_a_demand() {
    for (is_alarm, metadata) in [(false, "weir-routine=1"), (true, "")] {
        let poll = WindowPoll { is_alarm };
        assert_eq!(text(poll.to_request().metadata()), metadata);
        assert_eq!(WindowPoll::of(&poll.to_request()), Some(poll));
    }
    let report =
        DemandReport { proxy: 8421, mirrors: [(pods(), Demand { readers: 3, is_essential: true })].into() };
    let request = report.to_request();
    assert_eq!(text(request.metadata()), "weir-demand=8421 3!");
    assert_eq!((WindowPoll::of(&request), DemandReport::of(&request)), (None, Some(report)));
}

#[test]
fn a_request_for_followed_feeds_has_a_flag() {
    assert_eq!(text(FollowedReports::request().metadata()), "weir-followed=1");
}
