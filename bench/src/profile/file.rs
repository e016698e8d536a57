//! Parses a load profile. An error names the key at fault.

use std::sync::Arc;
use std::time::Duration;

use weir_daemon::text;

use super::mapping::{Mapping, ProfileError};
use super::request::ProfileRequest;
use super::{Phase, Profile};
use crate::client::media_types;
use crate::schedule::{MAX_REQUESTS, Rate};

const DEFAULT_TOTAL: u64 = 1_000;
/// The most connections, and the most requests in flight.
const MAX_CLIENTS: u64 = 50_000;
/// The keys that the first spec sets for all.
const CONNECTION_KEYS: [&str; 3] = ["conns", "contentType", "disableHTTP2"];
/// The keys that only configure the pods of kperf's runners. They are ignored.
const RUNNER_POD_KEYS: [&str; 3] = ["nodeAffinity", "serviceAccount", "ownerReference"];

impl Profile {
    /// Parses a profile in YAML or JSON, with or without the `count` and `loadProfile` of a runner group.
    pub fn parse(bytes: &[u8]) -> Result<Self, ProfileError> {
        let text = text::decode(bytes).map_err(|error| ProfileError(error.to_string()))?;
        let entries = serde_saphyr::from_str(&text).map_err(|error| ProfileError(error.to_string()))?;
        let mut top = Mapping { path: String::new(), entries };
        let mut runners = 1;
        if let Some(profile) = top.child("loadProfile")? {
            top.allow(&[&["count", "loadProfile"], &RUNNER_POD_KEYS[..]].concat())?;
            runners = top.count("count", 1, MAX_CLIENTS)?.unwrap_or(1) as u32;
            top = profile;
        }
        top.allow(&["version", "description", "spec", "specs"])?;
        if top.take::<u32>("version")? != 1 {
            return Err(top.error("version", "must be 1"));
        }
        match (top.child("spec")?, top.children("specs")?) {
            (Some(spec), specs) if specs.is_empty() => Self::of_specs(vec![spec], runners),
            (None, specs) if !specs.is_empty() => Self::of_specs(specs, runners),
            _ => Err(top.error("specs", "expected either spec or specs")),
        }
    }

    fn of_specs(mut specs: Vec<Mapping>, runners: u32) -> Result<Self, ProfileError> {
        let first = &mut specs[0];
        let accept = match first.take::<String>("contentType")?.as_str() {
            "" | "json" => media_types::JSON,
            "protobuf" => media_types::PROTOBUF_OR_JSON,
            "table" => media_types::TABLE,
            _ => return Err(first.error("contentType", "expected json, protobuf or table")),
        };
        let connections = first.count("conns", runners, MAX_CLIENTS)?.unwrap_or(runners.into()) as usize;
        let is_http1 = first.take("disableHTTP2")?;
        let mut phases = Vec::new();
        for spec in &mut specs {
            let phase = parse_phase(spec, runners, phases.first())?;
            if accept == media_types::TABLE && !phase.requests.iter().all(|request| request.is_list()) {
                return Err(
                    spec.error("requests", "the contentType table is only for staleList and quorumList")
                );
            }
            phases.push(phase);
        }
        Ok(Self { phases, connections, is_http1, accept, tokens: Vec::new() })
    }
}

fn parse_phase(spec: &mut Mapping, runners: u32, first: Option<&Phase>) -> Result<Phase, ProfileError> {
    spec.allow(
        &[&["rate", "total", "duration", "client", "maxRetries", "requests"], &CONNECTION_KEYS[..]].concat(),
    )?;
    let rate = Some(spec.take::<f64>("rate")? * f64::from(runners)).filter(|rate| *rate != 0.0);
    let rate = rate.map(Rate::new).transpose().map_err(|error| spec.error("rate", error))?;
    let mut total = spec.count("total", runners, MAX_REQUESTS)?;
    let mut duration = spec.count("duration", 1, u64::MAX)?.map(Duration::from_secs);
    match (first, total, duration) {
        (None, None, None) => total = Some(DEFAULT_TOTAL * u64::from(runners)),
        (None, Some(_), _) => duration = None,
        (Some(_), None, None) => return Err(spec.error("total", "a later spec needs total or duration")),
        _ => {}
    }
    let default_clients = first.map_or(runners as usize, |first| first.in_flight);
    let in_flight =
        spec.count("client", runners, MAX_CLIENTS)?.map_or(default_clients, |count| count as usize);
    let requests =
        spec.children("requests")?.into_iter().map(|entry| ProfileRequest::parse(entry).map(Arc::new));
    let mut requests = requests.collect::<Result<Vec<_>, _>>()?;
    requests.retain(|request| request.shares > 0);
    if requests.is_empty() {
        return Err(spec.error("requests", "expected a request with shares above 0"));
    }
    // As in kperf, a negative number means no retries.
    let retries = spec.take::<i64>("maxRetries")?.clamp(0, u32::MAX.into()) as u32;
    Ok(Phase { rate, total, duration, in_flight, retries, requests })
}

#[cfg(test)]
mod tests {
    use super::super::request::Verb;
    use super::*;
    use crate::saved_text::windows_forms;

    const PATCHES: &str = "\
version: 1
spec:
  conns: 3
  requests:
  - shares: 1
    patch:
      version: v1
      resource: pods
      namespace: shop
      name: cart
      patchType: merge
      body: |
        {}
";

    #[test]
    fn a_profile_may_come_from_windows() {
        for bytes in windows_forms(PATCHES) {
            let profile = Profile::parse(&bytes).unwrap();
            let request = &profile.phases[0].requests[0];
            assert_eq!((profile.connections, request.namespace.as_str()), (3, "shop"));
            assert!(matches!(&request.verb, Verb::Patch { body, .. } if body[..] == b"{}\n"[..]));
        }
    }
}
