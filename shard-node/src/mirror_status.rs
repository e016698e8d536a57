//! The state and size of each mirror of a process, for metrics and the status report.

use std::fmt;
use std::time::Duration;

use parking_lot::Mutex;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::MetricType;
use tokio::time::Instant;
use weir_core::MirrorId;
use weir_core::mirror::{Format, Representation};

/// One mirror at one moment.
#[derive(Clone, Debug)]
pub struct MirrorStatus {
    /// The mirror.
    pub id: MirrorId,
    /// Whether it serves.
    pub phase: MirrorPhase,
    /// The objects in this process's stores; `None` if it has no store.
    pub objects: Option<usize>,
    /// The bytes of those objects, their recent versions and their indexes.
    pub bytes: Option<usize>,
    /// The time since the mirror was last known to be current; `None` if it is refused.
    pub since_contact: Option<Duration>,
}

/// Whether a mirror serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MirrorPhase {
    /// It waits for a list.
    Loading,
    /// It serves.
    Ready,
    /// It is not being updated, and serves old data.
    Outdated,
    /// It is not being updated although the apiserver responds, so its reads pass through.
    Stale,
    /// It cannot start, and its reads pass through.
    Refused,
}

/// When a mirror was last known to be current. Until it has been, when it started.
#[derive(Debug)]
pub struct LastContact(Mutex<(Instant, Duration)>);

/// Collects the gauges of each mirror at scrape time.
pub struct MirrorGauges(Box<dyn Fn() -> Vec<MirrorStatus> + Send + Sync>);

impl MirrorStatus {
    /// The resource without its version, such as `deployments.apps`.
    pub fn resource(&self) -> String {
        self.id.group_resource().to_string()
    }

    /// The API version, without the group.
    pub fn version(&self) -> &str {
        &self.id.resource.version
    }

    /// The form in which the objects are stored.
    pub fn encoding(&self) -> &'static str {
        match self.id.representation {
            Representation::Table => "table",
            Representation::Objects(Format::Json) => "json",
            Representation::Objects(Format::Protobuf) => "protobuf",
            Representation::Metadata(Format::Json) => "json-metadata",
            Representation::Metadata(Format::Protobuf) => "protobuf-metadata",
        }
    }

    /// The labels that identify the mirror in metrics.
    pub fn labels(&self) -> Vec<(&'static str, String)> {
        vec![
            ("resource", self.resource()),
            ("version", self.version().to_owned()),
            ("encoding", self.encoding().to_owned()),
        ]
    }
}

impl MirrorPhase {
    const ALL: [Self; 5] = [Self::Loading, Self::Ready, Self::Outdated, Self::Stale, Self::Refused];

    /// The value of the label `state`.
    pub fn label(self) -> &'static str {
        match self {
            Self::Loading => "loading",
            Self::Ready => "ready",
            Self::Outdated => "outdated",
            Self::Stale => "stale",
            Self::Refused => "refused",
        }
    }
}

impl LastContact {
    /// Records that the mirror was current `age` ago.
    pub fn record(&self, age: Duration) {
        *self.0.lock() = (Instant::now(), age);
    }

    /// The time since then. It keeps growing if nothing is recorded.
    pub fn elapsed(&self) -> Duration {
        let (recorded_at, age) = *self.0.lock();
        age.saturating_add(recorded_at.elapsed())
    }
}

impl Default for LastContact {
    fn default() -> Self {
        Self(Mutex::new((Instant::now(), Duration::ZERO)))
    }
}

impl MirrorGauges {
    /// Creates a collector that calls `mirrors` for each scrape.
    pub fn new(mirrors: impl Fn() -> Vec<MirrorStatus> + Send + Sync + 'static) -> Self {
        Self(Box::new(mirrors))
    }
}

impl Collector for MirrorGauges {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let mirrors = (self.0)();
        let samples = |value: fn(&MirrorStatus) -> Option<f64>| -> Vec<Sample> {
            mirrors.iter().filter_map(|mirror| Some((mirror.labels(), value(mirror)?))).collect()
        };
        let gauges = [
            (
                "mirror_state",
                "1 for the current state of a mirror, and 0 for the others",
                mirrors.iter().flat_map(state_samples).collect(),
            ),
            (
                "mirror_objects",
                "Objects of a mirror in this process",
                samples(|mirror| mirror.objects.map(|objects| objects as f64)),
            ),
            (
                "mirror_bytes",
                "Bytes of a mirror's objects, recent versions and indexes in this process",
                samples(|mirror| mirror.bytes.map(|bytes| bytes as f64)),
            ),
            (
                "mirror_seconds_since_contact",
                "Time since a mirror was last known to be current",
                samples(|mirror| mirror.since_contact.map(|since| since.as_secs_f64())),
            ),
        ];
        for (name, help, samples) in gauges.iter().filter(|(.., samples)| !samples.is_empty()) {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (labels, value) in samples {
                family.encode_family(labels)?.encode_gauge(value)?;
            }
        }
        Ok(())
    }
}

impl fmt::Debug for MirrorGauges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MirrorGauges").finish_non_exhaustive()
    }
}

/// The labels and the value of one series.
type Sample = (Vec<(&'static str, String)>, f64);

/// One series for each state, so that a query needs no series to appear or vanish.
fn state_samples(mirror: &MirrorStatus) -> [Sample; 5] {
    MirrorPhase::ALL.map(|phase| {
        let mut labels = mirror.labels();
        labels.push(("state", phase.label().to_owned()));
        (labels, f64::from(phase == mirror.phase))
    })
}

#[cfg(test)]
mod tests {
    use prometheus_client::encoding::prometheus_text;
    use prometheus_client::registry::Registry;

    use super::*;

    #[test]
    fn a_mirror_has_one_current_state_and_no_gauge_for_an_unknown_value() {
        let table = MirrorStatus {
            id: MirrorId::table(&MirrorId::json("apps", "v1", "deployments").resource),
            phase: MirrorPhase::Stale,
            objects: None,
            bytes: None,
            since_contact: Some(Duration::from_millis(12_500)),
        };
        let mut registry = Registry::default();
        registry.register_collector(Box::new(MirrorGauges::new(move || vec![table.clone()])));
        let mut page = String::new();
        prometheus_text::encode(&mut page, &registry).unwrap();
        let samples = page.lines().filter(|line| !line.starts_with('#')).map(|line| {
            let (series, value) = line.rsplit_once(' ').unwrap();
            (series.to_owned(), value.parse::<f64>().unwrap())
        });
        let labels = r#"resource="deployments.apps",version="v1",encoding="table""#;
        assert_eq!(
            samples.filter(|(_, value)| *value > 0.0).collect::<Vec<_>>(),
            [
                (format!(r#"mirror_state{{{labels},state="stale"}}"#), 1.0),
                (format!("mirror_seconds_since_contact{{{labels}}}"), 12.5)
            ]
        );
        assert!(page.contains(r#"state="ready"}"#) && !page.contains("mirror_objects"), "{page}");
    }

    #[tokio::test(start_paused = true)]
    async fn the_time_since_contact_grows_between_observations() {
        let contact = LastContact::default();
        contact.record(Duration::from_secs(2));
        tokio::time::advance(Duration::from_secs(3)).await;
        assert_eq!(contact.elapsed(), Duration::from_secs(5));
    }
}
