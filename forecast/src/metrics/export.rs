//! Reads the text of `/metrics`: an apiserver's own, or Prometheus' export of several targets.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read};

use super::sample::Sample;
use super::scrape::Scrape;
use crate::unpack::unpack;

/// The limit of the text, compressed or not. It is read line by line, so this bounds time rather than memory.
pub(super) const MAX_BYTES: u64 = 1 << 30;
/// A longer line is read in pieces, none of which is a sample.
const MAX_LINE_BYTES: u64 = 1 << 20;
/// The limit of the targets and all their resources. Each takes about 1 KiB, so all take about 100 MiB. A text with
/// more is refused.
const MAX_RESOURCES: usize = 100_000;
/// The labels of a target are cut off after so many characters.
const MAX_LABEL_CHARS: usize = 256;

/// The reason why a text is no usable scrape.
#[derive(Debug, thiserror::Error)]
pub enum ScrapeError {
    /// The text cannot be read.
    #[error("cannot read it")]
    Read(#[source] io::Error),
    /// The text exceeds the limit of bytes.
    #[error("it is larger than 1 GiB; remove the lines that contain _bucket")]
    TooLarge,
    /// The text exceeds the limit of resources.
    #[error("it has more than {MAX_RESOURCES} resources")]
    TooManyResources,
    /// The text has another format.
    #[error(
        "it is not a scrape of /metrics, plain or gzip; save one with `kubectl get --raw /metrics`, as a user who may \
         get that path"
    )]
    NoScrape,
    /// The forecast needs this metric.
    #[error(
        "the metric {0} is missing; the scrape is incomplete or not of a kube-apiserver, or the metric is disabled"
    )]
    MissingMetric(&'static str),
    /// The samples of several processes are mixed.
    #[error(
        "it has several processes that the labels instance and job do not tell apart; export each apiserver once, \
         with those labels"
    )]
    SeveralProcesses,
}

/// Reads text or gzip, with either kind of line end. Returns at least one apiserver.
pub(super) fn read(input: impl Read) -> Result<Vec<Scrape>, ScrapeError> {
    read_text(unpack(input).map_err(ScrapeError::Read)?, MAX_BYTES)
}

pub(super) fn read_text(input: impl Read, max_bytes: u64) -> Result<Vec<Scrape>, ScrapeError> {
    let mut input = BufReader::new(input);
    let mut targets = Targets::default();
    let mut total_bytes = 0;
    let mut line = Vec::new();
    while input.by_ref().take(MAX_LINE_BYTES).read_until(b'\n', &mut line).map_err(ScrapeError::Read)? > 0 {
        let bytes = line.len() as u64 - u64::from(line.ends_with(b"\r\n"));
        total_bytes += bytes;
        if total_bytes > max_bytes {
            return Err(ScrapeError::TooLarge);
        }
        if let Some(sample) = str::from_utf8(&line).ok().and_then(Sample::parse) {
            targets.add(&sample, bytes)?;
        }
        line.clear();
    }
    targets.into_apiservers()
}

#[derive(Default)]
struct Targets {
    /// By the labels `instance` and `job`.
    scrapes: BTreeMap<[String; 2], Scrape>,
    resources: usize,
}

impl Targets {
    fn add(&mut self, sample: &Sample<'_>, bytes: u64) -> Result<(), ScrapeError> {
        let key: [String; 2] =
            ["instance", "job"].map(|label| sample.label(label).chars().take(MAX_LABEL_CHARS).collect());
        let scrape =
            self.scrapes.entry(key).or_insert_with_key(|[instance, _]| Scrape::of_instance(instance));
        if scrape.is_contradicted_by(sample) {
            return Err(ScrapeError::SeveralProcesses);
        }
        let known = scrape.resource_count();
        scrape.add(sample);
        scrape.bytes += bytes;
        self.resources += scrape.resource_count() - known;
        if self.resources + self.scrapes.len() > MAX_RESOURCES {
            return Err(ScrapeError::TooManyResources);
        }
        Ok(())
    }

    /// Leaves out the other targets of an export, such as kubelets.
    fn into_apiservers(self) -> Result<Vec<Scrape>, ScrapeError> {
        let mut scrapes: Vec<_> = self.scrapes.into_values().collect();
        let likeliest = scrapes.iter().max_by_key(|scrape| scrape.resource_count());
        let missing = likeliest.ok_or(ScrapeError::NoScrape)?.missing_metric();
        scrapes.retain(|scrape| scrape.missing_metric().is_none());
        // Two jobs may scrape one process, also at two of its ports.
        scrapes.sort_by(|a, b| a.host.cmp(&b.host).then(a.started_at.total_cmp(&b.started_at)));
        scrapes.dedup_by(|a, b| a.host == b.host && a.clock_step(b).is_some());
        match missing {
            Some(name) if scrapes.is_empty() => Err(ScrapeError::MissingMetric(name)),
            _ => Ok(scrapes),
        }
    }
}
