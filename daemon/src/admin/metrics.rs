//! The process's metrics registry.
//!
//! Each component keeps its metrics in a struct and registers them once with [`Metrics::with_registry`],
//! which adds the `weir_` prefix. The registry is not global, so several instances can run in one test. They
//! share only the values that belong to the process: its resource usage, its dropped log lines, and the
//! failing operations in `retries`.

mod format;
mod process;

use std::sync::{Arc, Mutex, PoisonError};

use prometheus_client::{
    encoding::{prometheus_text, text},
    metrics::info::Info,
    registry::Registry,
};

use crate::Lifecycle;
use crate::retries::RetryMetrics;
use crate::telemetry::LogMetrics;

pub(crate) use self::format::Format;
use self::process::{ProcessMetrics, TaskMetrics};

/// The metrics registry of a process. Clones share it.
#[derive(Clone, Debug)]
pub struct Metrics(Arc<Mutex<Registries>>);

#[derive(Debug)]
struct Registries {
    /// The standard `process_*` metrics.
    process: Registry,
    /// weir's own metrics, prefixed with `weir_`.
    weir: Registry,
}

impl Metrics {
    /// Creates a registry with the build info and the process and task metrics. `role` labels the build info,
    /// for example `proxy`.
    pub fn new(role: &'static str, lifecycle: &Lifecycle) -> Self {
        let mut process = Registry::default();
        process.register_collector(Box::new(ProcessMetrics::new()));
        let mut weir = Registry::with_prefix("weir");
        let build = Info::new([("version", env!("CARGO_PKG_VERSION")), ("role", role)]);
        weir.register("build", "Version and role of this process", build);
        weir.register_collector(Box::new(TaskMetrics(lifecycle.clone())));
        weir.register_collector(Box::new(RetryMetrics));
        weir.register_collector(Box::new(LogMetrics));
        Self(Arc::new(Mutex::new(Registries { process, weir })))
    }

    /// Registers a component's metrics. The registry adds the `weir_` prefix to their names.
    pub fn with_registry<T>(&self, register: impl FnOnce(&mut Registry) -> T) -> T {
        register(&mut self.registries().weir)
    }

    /// Encodes all metrics in the OpenMetrics text format.
    pub fn encode(&self) -> String {
        self.encode_as(Format::OpenMetrics)
    }

    /// Encodes all metrics.
    pub(crate) fn encode_as(&self, format: Format) -> String {
        let registries = self.registries();
        let mut page = String::new();
        let encoded = match format {
            Format::Text => prometheus_text::encode(&mut page, &registries.process)
                .and_then(|()| prometheus_text::encode(&mut page, &registries.weir)),
            Format::OpenMetrics => text::encode_registry(&mut page, &registries.process)
                .and_then(|()| text::encode(&mut page, &registries.weir)),
        };
        encoded.expect("neither writing to a String nor a collector can fail");
        page
    }

    fn registries(&self) -> std::sync::MutexGuard<'_, Registries> {
        // Ignore poisoning: a panic during registration leaves the earlier metrics intact.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use prometheus_client::metrics::{counter::Counter, gauge::Gauge};

    use super::*;

    /// The value of the series `name`, which includes its labels.
    fn value(page: &str, name: &str) -> f64 {
        let line = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {name} in\n{page}")).parse().unwrap()
    }

    #[test]
    fn component_metrics_get_the_weir_prefix() {
        let metrics = Metrics::new("test", &Lifecycle::new());
        let requests = Counter::<u64>::default();
        metrics.clone().with_registry(|registry| registry.register("requests", "Requests", requests.clone()));
        metrics.with_registry(|registry| registry.register("mirrors", "Mirrors", Gauge::<i64>::default()));
        requests.inc_by(3);
        let page = metrics.encode();
        assert_eq!(value(&page, "weir_requests_total"), 3.0);
        assert_eq!(value(&page, "weir_mirrors"), 0.0);
        assert!(page.ends_with("\n# EOF\n") && page.matches("# EOF").count() == 1, "{page}");
        let build = format!("weir_build_info{{version=\"{}\",role=\"test\"}}", env!("CARGO_PKG_VERSION"));
        assert_eq!(value(&page, &build), 1.0);
    }

    #[test]
    fn both_formats_have_the_same_samples() {
        let metrics = Metrics::new("test", &Lifecycle::new());
        metrics
            .with_registry(|registry| registry.register("requests", "Requests", Counter::<u64>::default()));
        let series = |page: &str| {
            let samples = page.lines().filter(|line| !line.starts_with('#'));
            samples.map(|line| line.rsplit_once(' ').unwrap().0.to_owned()).collect::<Vec<_>>()
        };
        let page = metrics.encode_as(Format::Text);
        assert_eq!(series(&page), series(&metrics.encode()));
        for line in ["# TYPE weir_requests_total counter\n", "# TYPE weir_build_info gauge\n"] {
            assert!(page.contains(line), "{page}");
        }
    }

    #[tokio::test]
    async fn tasks_are_counted() {
        let lifecycle = Lifecycle::new();
        let metrics = Metrics::new("test", &lifecycle);
        assert_eq!(value(&metrics.encode(), "weir_tasks"), 0.0);
        lifecycle.spawn("a", std::future::pending());
        lifecycle.spawn("b", std::future::pending());
        assert_eq!(value(&metrics.encode(), "weir_tasks"), 2.0);
    }

    #[cfg(target_os = "linux")]
    #[test]
    fn process_metrics_are_plausible() {
        let files: Vec<_> = (0..100).map(|_| std::fs::File::open("/proc/self/stat").unwrap()).collect();
        let memory = std::hint::black_box(vec![1_u8; 64 << 20]);
        let page = Metrics::new("test", &Lifecycle::new()).encode();
        // Other tests share this process, so the bounds are loose. They still catch a wrong unit.
        for (name, min, max) in [
            ("process_open_fds", 100.0, 10_000.0),
            ("process_resident_memory_bytes", f64::from(64 << 20), 64.0 * f64::from(1 << 30)),
            ("process_cpu_seconds_total", 1e-6, 3_600.0),
            ("process_virtual_memory_bytes", value(&page, "process_resident_memory_bytes"), 1e15),
            ("process_max_fds", value(&page, "process_open_fds"), 1e10),
            ("process_threads", 1.0, 1_000.0),
            ("process_start_time_seconds", 1e9, 1e10),
        ] {
            let value = value(&page, name);
            assert!((min..max).contains(&value), "{name} is {value}");
        }
        drop((files, memory));
    }
}
