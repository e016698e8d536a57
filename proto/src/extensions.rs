//! Options of `Count`, `Prove`, `Subscribe` and `Session` that travel as gRPC metadata.
//!
//! A node of an older release ignores the request's entry and sends none back, so a caller can tell that the
//! option is unsupported.
//!
//! `proto/README.md` lists all metadata keys, including those that other modules define.

use tonic::metadata::{MetadataMap, MetadataValue};
use tonic::{Request, Response};
use weir_core::{Checksum, History};

use crate::wire;

/// On `Count`: requests, and returns, the checksum of all objects in the requested slots.
const CHECKSUM: &str = "weir-checksum";
/// On `Prove`: requests a comparison of the whole mirror, and returns the number of differing replicas.
const COMPARE: &str = "weir-compare";
/// On the response to `Prove`: the feed's history, or the one that was compared.
const HISTORY: &str = "weir-history";
/// On a `Prove` for entries: the number of objects that the caller expects in the scope.
const EXPECTED_OBJECTS: &str = "weir-expected-objects";
/// On a `Prove` for a revision: the feed sends no probe, and fails unless its history is verified.
const VERIFIED: &str = "weir-verified";
/// On a `Prove` for a revision: the feed does not pause for further callers.
const PROMPT: &str = "weir-prompt";
/// On any response to a `Prove` with `VERIFIED`: the node refuses the mirror for lack of memory.
const OUT_OF_MEMORY: &str = "weir-out-of-memory";
/// On `Subscribe`: the caller reads only the statements that the feed has fetched for its other subscribers.
const PASSIVE: &str = "weir-passive";
/// On the response to `Session`: the node parses shard selectors with `object.metadata.controllerUID`.
const CONTROLLER_UID: &str = "weir-controller-uid";

/// The part of a comparison's result that `Proof` has no fields for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ComparisonReport {
    /// The history that was compared.
    pub history: History,
    /// How many shard replicas differ from upstream.
    pub differing_replicas: usize,
}

/// A `Count` that also requests a checksum.
pub fn checksum_request(count: wire::Count) -> Request<wire::Count> {
    request_with_flag(count, CHECKSUM)
}

/// Whether a `Count` requests a checksum.
pub fn wants_checksum(request: &Request<wire::Count>) -> bool {
    request.metadata().contains_key(CHECKSUM)
}

/// Adds a checksum to a response.
pub fn set_checksum(response: &mut Response<wire::CountResponse>, checksum: Checksum) {
    response.metadata_mut().insert(CHECKSUM, checksum.get().into());
}

/// The checksum of a response, if it has one.
pub fn checksum_of(response: &Response<wire::CountResponse>) -> Option<Checksum> {
    number(response.metadata(), CHECKSUM).map(Checksum::new)
}

/// A `Prove` that requests a comparison of the whole mirror with upstream.
pub fn comparison_request(prove: wire::Prove) -> Request<wire::Prove> {
    request_with_flag(prove, COMPARE)
}

/// Whether a `Prove` requests a comparison.
pub fn wants_comparison(request: &Request<wire::Prove>) -> bool {
    request.metadata().contains_key(COMPARE)
}

/// Adds the result of a comparison to a response.
pub fn set_comparison(response: &mut Response<wire::Proof>, report: ComparisonReport) {
    response.metadata_mut().insert(COMPARE, report.differing_replicas.into());
    set_history(response, report.history);
}

/// The result of a comparison, if the response has one.
pub fn comparison_of(response: &Response<wire::Proof>) -> Option<ComparisonReport> {
    Some(ComparisonReport {
        history: history_of(response)?,
        differing_replicas: number(response.metadata(), COMPARE)?,
    })
}

/// A `Prove` with the number of objects that the caller expects in its scope, if it knows.
pub fn prove_request(prove: wire::Prove, expected_objects: Option<usize>) -> Request<wire::Prove> {
    let mut request = Request::new(prove);
    if let Some(objects) = expected_objects {
        request.metadata_mut().insert(EXPECTED_OBJECTS, objects.into());
    }
    request
}

/// The number of objects that the caller of a `Prove` expects in its scope.
pub fn expected_objects(request: &Request<wire::Prove>) -> Option<usize> {
    number(request.metadata(), EXPECTED_OBJECTS)
}

/// A `Prove` that only asks whether the feed's history is verified.
pub fn verified_request(prove: wire::Prove) -> Request<wire::Prove> {
    request_with_flag(prove, VERIFIED)
}

/// Whether a `Prove` only asks whether the feed's history is verified.
pub fn asks_if_verified(request: &Request<wire::Prove>) -> bool {
    request.metadata().contains_key(VERIFIED)
}

/// A `Subscribe` that must cause no request to upstream.
pub fn passive_request(subscribe: wire::Subscribe) -> Request<wire::Subscribe> {
    request_with_flag(subscribe, PASSIVE)
}

/// Whether a `Subscribe` must cause no request to upstream.
pub fn is_passive(request: &Request<wire::Subscribe>) -> bool {
    request.metadata().contains_key(PASSIVE)
}

/// The response to `Session`, with the entries that announce this release's abilities.
pub fn session_response<T>(messages: T) -> Response<T> {
    let mut response = Response::new(messages);
    response.metadata_mut().insert(CONTROLLER_UID, MetadataValue::from_static("1"));
    response
}

/// A `Prove` for a revision whose probe is sent promptly.
pub fn prompt_request(prove: wire::Prove) -> Request<wire::Prove> {
    request_with_flag(prove, PROMPT)
}

/// Whether a `Prove` asks for a prompt probe.
pub fn is_prompt(request: &Request<wire::Prove>) -> bool {
    request.metadata().contains_key(PROMPT)
}

/// Marks a response or an error as that of a node which has no memory for the mirror.
pub fn set_out_of_memory(metadata: &mut MetadataMap) {
    metadata.insert(OUT_OF_MEMORY, 1.into());
}

/// Whether a response or an error has that mark.
pub fn is_out_of_memory(metadata: &MetadataMap) -> bool {
    metadata.contains_key(OUT_OF_MEMORY)
}

/// Names the history that a proof belongs to.
pub fn set_history(response: &mut Response<wire::Proof>, history: History) {
    response.metadata_mut().insert(HISTORY, history.get().into());
}

/// The history that a proof belongs to, if the node has named it.
pub fn history_of(response: &Response<wire::Proof>) -> Option<History> {
    number(response.metadata(), HISTORY).map(History::new)
}

fn request_with_flag<T>(message: T, key: &'static str) -> Request<T> {
    let mut request = Request::new(message);
    request.metadata_mut().insert(key, MetadataValue::from_static("1"));
    request
}

fn number<T: std::str::FromStr>(metadata: &MetadataMap, key: &'static str) -> Option<T> {
    metadata.get(key)?.to_str().ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_of_an_older_node_has_no_result() {
        let mut count = Response::new(wire::CountResponse::default());
        assert_eq!(checksum_of(&count), None);
        set_checksum(&mut count, Checksum::new(u64::MAX));
        assert_eq!(checksum_of(&count), Some(Checksum::new(u64::MAX)));

        let mut proof = Response::new(wire::Proof::default());
        assert_eq!(comparison_of(&proof), None);
        let report = ComparisonReport { history: History::new(3), differing_replicas: 2 };
        set_comparison(&mut proof, report);
        assert_eq!(comparison_of(&proof), Some(report));
    }

    #[test]
    fn the_expected_number_of_objects_is_optional() {
        for objects in [None, Some(0), Some(40)] {
            assert_eq!(expected_objects(&prove_request(wire::Prove::default(), objects)), objects);
        }
    }
}
