//! The demand for mirrors, as the proxies report it. Every node gets the same reports, and so ranks its mirrors alike.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_proto::{DEMAND_INTERVAL, Demand, DemandReport};

/// The report of a proxy that has gone counts for this long.
const REPORT_EXPIRY: Duration = DEMAND_INTERVAL.saturating_mul(3);

/// The last report of each proxy, and when it arrived.
#[derive(Debug, Default)]
pub(crate) struct ReportedDemand(Mutex<HashMap<u64, (Instant, DemandReport)>>);

impl ReportedDemand {
    pub(crate) fn record(&self, report: DemandReport) {
        let mut reports = self.0.lock();
        reports.retain(|_, (at, _)| at.elapsed() < REPORT_EXPIRY);
        reports.insert(report.proxy, (Instant::now(), report));
    }

    /// The sum over all proxies.
    pub(crate) fn of(&self, id: &MirrorId) -> Demand {
        let reports = self.0.lock();
        let current = reports.values().filter(|(at, _)| at.elapsed() < REPORT_EXPIRY);
        current.filter_map(|(_, report)| report.mirrors.get(id)).fold(Demand::default(), |sum, one| Demand {
            readers: sum.readers.saturating_add(one.readers),
            is_essential: sum.is_essential || one.is_essential,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_last_reports_of_live_proxies_add_up() {
        let pods = MirrorId::json("", "v1", "pods");
        let demand = ReportedDemand::default();
        let report = |proxy, readers, is_essential| {
            let sent =
                DemandReport { proxy, mirrors: [(pods.clone(), Demand { readers, is_essential })].into() };
            demand.record(DemandReport::of(&sent.to_request()).unwrap());
        };
        report(1, 100, false);
        report(1, 3, true);
        tokio::time::advance(DEMAND_INTERVAL).await;
        report(2, 4, false);
        assert_eq!(demand.of(&pods), Demand { readers: 7, is_essential: true });
        tokio::time::advance(REPORT_EXPIRY - DEMAND_INTERVAL).await;
        assert_eq!(demand.of(&pods), Demand { readers: 4, is_essential: false });
    }
}
