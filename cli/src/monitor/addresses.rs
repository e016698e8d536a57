//! Remembers when each client address last used this process.

use std::collections::HashMap;
use std::net::IpAddr;

use jiff::Timestamp;
use parking_lot::Mutex;
use weir_proxy::{RequestRecord, RequestSink, ResponseOutput, Stage};

/// 200,000 entries take 11 MB, and as much in a report. A further address is left out until others have expired.
const MAX_ADDRESSES: usize = 200_000;
const RETENTION_SECONDS: i64 = 3_600;

/// The addresses with an open watch, or with a request in the last hour.
#[derive(Debug, Default)]
pub(super) struct ClientAddresses(Mutex<HashMap<IpAddr, Activity>>);

#[derive(Debug, Default)]
struct Activity {
    open: u32,
    last_request: i64,
}

impl ClientAddresses {
    pub(super) fn last_seen(&self, now: i64) -> HashMap<IpAddr, i64> {
        let last_seen = |activity: &Activity| if activity.open > 0 { now } else { activity.last_request };
        self.0.lock().iter().map(|(ip, activity)| (*ip, last_seen(activity))).collect()
    }

    pub(super) fn expire(&self, now: i64) {
        self.0
            .lock()
            .retain(|_, activity| activity.open > 0 || now - activity.last_request < RETENTION_SECONDS);
    }

    fn add(&self, request: &RequestRecord, stage: Stage, now: i64) {
        let Some(address) = request.address.map(|address| address.to_canonical()) else { return };
        let mut addresses = self.0.lock();
        if addresses.len() >= MAX_ADDRESSES && !addresses.contains_key(&address) {
            return;
        }
        let activity = addresses.entry(address).or_default();
        match stage {
            Stage::Opened => *activity = Activity { open: activity.open + 1, last_request: now },
            Stage::Running => {}
            // The end of a watch is no sign of use: the client may be leaving.
            Stage::Finished { .. } if request.is_long_running => {
                activity.open = activity.open.saturating_sub(1);
            }
            Stage::Finished { .. } => activity.last_request = now,
        }
    }
}

impl RequestSink for ClientAddresses {
    fn record(&self, request: &RequestRecord, stage: Stage, _: ResponseOutput) {
        self.add(request, stage, Timestamp::now().as_second());
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_address_is_current_while_it_watches_and_forgotten_an_hour_after_its_last_request() {
        let finished = Stage::Finished { duration: Duration::ZERO, bytes: 0 };
        let addresses = ClientAddresses::default();
        let last_seen = |now| {
            addresses.expire(now);
            addresses.last_seen(now).get(&IpAddr::from([192, 0, 2, 1])).copied()
        };
        let get = RequestRecord { address: "::ffff:192.0.2.1".parse().ok(), ..RequestRecord::default() };
        let watch = RequestRecord { address: get.address, is_long_running: true, ..RequestRecord::default() };
        addresses.add(&watch, Stage::Opened, 10);
        assert_eq!(last_seen(5_000), Some(5_000));
        addresses.add(&get, finished, 5_000);
        addresses.add(&watch, finished, 5_100);
        assert_eq!(last_seen(5_200), Some(5_000));
        assert_eq!(last_seen(8_600), None);
    }
}
