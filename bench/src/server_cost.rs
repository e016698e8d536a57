//! The apiserver's cost between two scrapes of its `/metrics`.

use tokio::time::Instant;

use crate::report::Figure;

/// The reason why a cost is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ScrapeError {
    #[error("cannot read /metrics: {0}")]
    Request(String),
    #[error("/metrics has no process_cpu_seconds_total")]
    NoProcess,
    #[error(
        "scrapes of /metrics reached different instances, or the apiserver restarted; use the address of one instance"
    )]
    OtherInstance,
}

/// The figures that come from counters.
const COUNTED: [&str; 4] =
    [Figure::SERVER_CPU, Figure::SERVER_REQUESTS, Figure::SERVER_REJECTIONS, Figure::ETCD_REQUESTS];
const CPU: usize = 0;
const REQUESTS: usize = 1;
const REJECTIONS: usize = 2;
const ETCD: usize = 3;

type Counters = [f64; COUNTED.len()];

/// One reading.
pub(crate) struct Scrape {
    at: Instant,
    /// The start time of the process, which tells instances apart.
    instance: f64,
    resident_bytes: f64,
    counters: Counters,
}

/// The cost of an instance without the load.
#[derive(Clone, Copy)]
pub(crate) struct IdleCost {
    instance: f64,
    /// The CPU seconds of a scrape. One lies between any two readings.
    scrape_cpu: f64,
    per_second: Counters,
}

impl Scrape {
    pub(crate) fn parse(text: &str, at: Instant) -> Result<Self, ScrapeError> {
        let mut scrape = Self { at, instance: 0.0, resident_bytes: 0.0, counters: Counters::default() };
        for line in text.lines() {
            let Some(end) = memchr::memchr2(b'{', b' ', line.as_bytes()) else { continue };
            let (sum, sign) = match &line[..end] {
                "process_start_time_seconds" => (&mut scrape.instance, 1.0),
                "process_resident_memory_bytes" => (&mut scrape.resident_bytes, 1.0),
                "process_cpu_seconds_total" => (&mut scrape.counters[CPU], 1.0),
                // The counter has a watch only once it has ended, so the gauge of open ones is added.
                "apiserver_request_total" | "apiserver_longrunning_requests" => {
                    (&mut scrape.counters[REQUESTS], 1.0)
                }
                "apiserver_selfrequest_total" => (&mut scrape.counters[REQUESTS], -1.0),
                "apiserver_flowcontrol_rejected_requests_total" => (&mut scrape.counters[REJECTIONS], 1.0),
                "etcd_requests_total" => (&mut scrape.counters[ETCD], 1.0),
                _ => continue,
            };
            let after_labels = line.rsplit_once('}').map_or(&line[end..], |(_, rest)| rest);
            let value = after_labels.split_whitespace().next().and_then(|value| value.parse::<f64>().ok());
            *sum += sign * value.filter(|value| value.is_finite()).unwrap_or_default();
        }
        if scrape.counters[CPU] > 0.0 { Ok(scrape) } else { Err(ScrapeError::NoProcess) }
    }

    pub(crate) fn is_same_instance(&self, other: &Self) -> bool {
        self.instance == other.instance
    }

    /// Whether the instance has counted clearly fewer requests than were answered. Its counters lag a little.
    pub(crate) fn has_missed(&self, before: &Self, answered: u64) -> bool {
        self.growth(before).is_ok_and(|growth| growth[REQUESTS] + 5.0 < 0.9 * answered as f64)
    }

    fn growth(&self, before: &Self) -> Result<Counters, ScrapeError> {
        let growth = std::array::from_fn(|index| self.counters[index] - before.counters[index]);
        if self.is_same_instance(before) { Ok(growth) } else { Err(ScrapeError::OtherInstance) }
    }
}

impl IdleCost {
    /// `second` directly follows `first`, and the idle period lies between it and `third`.
    pub(crate) fn new(first: &Scrape, second: &Scrape, third: Option<&Scrape>) -> Result<Self, ScrapeError> {
        let twice = second.growth(first)?[CPU];
        let mut per_second = Counters::default();
        let scrape_seconds = (second.at - first.at).as_secs_f64();
        let mut scrape_cpu = twice;
        if let Some(third) = third {
            let growth = third.growth(second)?;
            let seconds = (third.at - second.at).as_secs_f64();
            per_second = growth.map(|count| count.max(0.0) / seconds);
            // Both intervals have one scrape, so their difference is the idle cost alone.
            per_second[CPU] = (growth[CPU] - twice).max(0.0) / (seconds - scrape_seconds).max(seconds / 2.0);
            scrape_cpu = (twice.min(growth[CPU]) - per_second[CPU] * scrape_seconds).max(0.0);
        }
        Ok(Self { instance: first.instance, scrape_cpu, per_second })
    }

    /// Whether the reading is from the instance that has this idle cost.
    pub(crate) fn applies_to(&self, scrape: &Scrape) -> bool {
        scrape.instance == self.instance
    }

    /// The figures of the load between two readings, in which clients got `answered` responses from an apiserver.
    pub(crate) fn cost(
        &self,
        before: &Scrape,
        after: &Scrape,
        answered: u64,
    ) -> Result<Vec<Figure>, ScrapeError> {
        if !self.applies_to(after) {
            return Err(ScrapeError::OtherInstance);
        }
        let growth = after.growth(before)?;
        let mut idle = self.per_second.map(|rate| rate * (after.at - before.at).as_secs_f64());
        idle[CPU] += self.scrape_cpu;
        // The idle rate is an estimate from a short period, and must not cancel requests that are known to have arrived.
        let mut at_least = Counters::default();
        if !after.has_missed(before, answered) {
            at_least[REQUESTS] = answered as f64;
        }
        let net = |(index, what): (usize, _)| Figure {
            what,
            value: (growth[index] - idle[index]).max(at_least[index]),
        };
        let others = [
            Figure { what: Figure::SERVER_IDLE_CPU, value: idle[CPU] },
            Figure { what: Figure::SERVER_MEMORY, value: after.resident_bytes / 1e6 },
        ];
        Ok(COUNTED.into_iter().enumerate().map(net).chain(others).collect())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_idle_cost_and_the_scrape_are_subtracted_at_one_instance() {
        let start = Instant::now();
        let scrape = |second: u64, instance: u32, cpu: f64, ended: u32, open: u32| {
            let text = format!(
                "# HELP x\nprocess_start_time_seconds {instance}\nprocess_cpu_seconds_total {cpu}\n\
                 process_resident_memory_bytes 2e+08\napiserver_request_total{{a=\"b }} c\"}} {ended} 99\n\
                 apiserver_request_total{{a=\"own\"}} {second}\napiserver_selfrequest_total {second}\n\
                 apiserver_longrunning_requests{{verb=\"WATCH\"}} {open}\n"
            );
            Scrape::parse(&text, start + Duration::from_secs(second)).unwrap()
        };
        // Idle: half a core and two requests a second. A scrape takes 0.25 s of CPU time.
        let before = scrape(11, 1, 7.0, 22, 0);
        let idle = IdleCost::new(&scrape(0, 1, 1.0, 0, 0), &scrape(1, 1, 1.75, 2, 0), Some(&before)).unwrap();
        let after = scrape(31, 1, 20.25, 162, 7);
        let values: Vec<_> =
            idle.cost(&before, &after, 100).unwrap().iter().map(|figure| figure.value).collect();
        assert_eq!(values, [3.0, 107.0, 0.0, 0.0, 10.25, 200.0]);
        let requests = |answered: u64| idle.cost(&before, &after, answered).unwrap()[REQUESTS].value;
        assert_eq!(requests(140), 140.0, "the idle rate has fallen");
        assert_eq!(requests(300), 107.0, "other instances have answered the rest");
        assert!(after.has_missed(&before, 300) && !after.has_missed(&before, 107));
        assert!(matches!(
            idle.cost(&before, &scrape(31, 2, 30.0, 200, 0), 0),
            Err(ScrapeError::OtherInstance)
        ));
        assert!(matches!(Scrape::parse("<html>", start), Err(ScrapeError::NoProcess)));
    }
}
