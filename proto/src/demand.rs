//! A proxy's demand for mirrors. It travels as the metadata of a `Window` call.

use std::collections::BTreeMap;
use std::time::Duration;

use tonic::Request;
use weir_core::MirrorId;

use crate::metadata::DEMAND;
use crate::read::WindowRequest;
use crate::wire;

/// A proxy repeats an unchanged report after this time.
pub const DEMAND_INTERVAL: Duration = Duration::from_secs(10);

/// The demand for one mirror, whether it serves its reads or they are passed through.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Demand {
    /// The number of its readers.
    pub readers: u32,
    /// Whether it is preloaded or has a watch with a shard selector, and so is the last to be abandoned.
    pub is_essential: bool,
}

/// The demand at one proxy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DemandReport {
    /// A random number that identifies the process.
    pub proxy: u64,
    /// Not empty: a `Window` call without mirrors means something else.
    pub mirrors: BTreeMap<MirrorId, Demand>,
}

impl DemandReport {
    /// The call that carries the report.
    pub fn to_request(&self) -> Request<wire::WindowRequest> {
        let mut request = Request::new((&WindowRequest(self.mirrors.keys().cloned().collect())).into());
        let word =
            |demand: &Demand| format!(" {}{}", demand.readers, if demand.is_essential { "!" } else { "" });
        let text = self.proxy.to_string() + &self.mirrors.values().map(word).collect::<String>();
        request.metadata_mut().insert(DEMAND, text.parse().expect("the text is ASCII"));
        request
    }

    /// The report of a call, if it has a valid one.
    pub fn of(request: &Request<wire::WindowRequest>) -> Option<Self> {
        let mut words = request.metadata().get(DEMAND)?.to_str().ok()?.split(' ');
        let proxy = words.next()?.parse().ok()?;
        let entry = |(mirror, word): (&wire::Mirror, &str)| {
            let readers = word.trim_end_matches('!').parse().ok()?;
            Some((mirror.clone().try_into().ok()?, Demand { readers, is_essential: word.ends_with('!') }))
        };
        Some(Self {
            proxy,
            mirrors: request.get_ref().mirrors.iter().zip(words).map(entry).collect::<Option<_>>()?,
        })
    }
}
