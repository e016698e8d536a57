//! Spells out the flags that would give passed reads a mirror. Such a mirror is kept for good, so only repeated reads get one.

use weir_core::GroupResource;

use super::chart::{self, Chart};
use crate::report::text::Text;

/// The passed reads of one resource from which a mirror is recommended. Fewer are a person looking around, and cost the
/// apiserver less than a mirror's list and watch would.
const MIN_READS: u64 = 10;

/// The most resources in a remedy: those that `weir status` names beside it.
const MAX_RESOURCES: usize = 5;

/// The label of the resources whose names were not kept.
const OTHER: &str = "other";

/// The settings of a process on which its remedies depend.
#[derive(Default)]
pub(super) struct Settings {
    pub(super) mirror_flag: Vec<Text>,
    pub(super) chart: Option<Chart>,
}

/// The resources of one cause.
pub(super) struct Remedies<'a> {
    /// Each resource's label and passed reads, most frequent first.
    reads: Vec<(&'a str, u64)>,
    settings: &'a Settings,
}

impl<'a> Remedies<'a> {
    pub(super) fn new(reads: impl Iterator<Item = (&'a str, u64)>, settings: &'a Settings) -> Self {
        Self { reads: reads.collect(), settings }
    }

    /// The remedy for late proofs. Events get no ticks, and the chart has ticks for three resources.
    pub(super) fn freshness(&self) -> String {
        let can_tick = |resource: &&str| match self.settings.chart {
            Some(_) => chart::TICKED.contains(resource),
            None => *resource != OTHER && !GroupResource::parse(resource).is_events(),
        };
        let resources = self.reads.iter().map(|(resource, _)| *resource);
        let ticked: Vec<_> = resources.filter(can_tick).take(MAX_RESOURCES).collect();
        let start = match ticked.is_empty() {
            true => "Read".to_owned(),
            false => format!("Use --tick for {}, or read", ticked.join(", ")),
        };
        format!("{start} at resourceVersion=0. If you have set --proof-limit, remove it.")
    }

    /// `remedy`, if any resource is read repeatedly.
    pub(super) fn if_repeated(&self, remedy: &str) -> Option<String> {
        self.repeated().next().map(|_| remedy.to_owned())
    }

    /// The remedy that loads the mirrors in `encoding`.
    pub(super) fn preload(&self, encoding: &str) -> Option<String> {
        let values: Vec<_> = self.named().map(|resource| format!("{resource}:{encoding}")).collect();
        self.if_repeated(&if values.is_empty() {
            format!("Add --preload RESOURCE:{encoding}, for the resource in the access log's path.")
        } else {
            format!("Add --preload {}.", values.join(","))
        })
    }

    /// The whole value of `--mirror`, since a new value replaces the default of `weir dev`.
    pub(super) fn mirror(&self) -> String {
        let present = self.settings.mirror_flag.iter().map(Text::as_str).collect::<Vec<_>>().join(",");
        let added: Vec<_> = self.named().collect();
        if added.is_empty() {
            return format!("For a resource that is read often, use --mirror {present},RESOURCE.");
        }
        let condition = if added.contains(&"secrets") { ", if weir may hold all Secrets" } else { "" };
        format!("Use --mirror {present},{}{condition}.", added.join(","))
    }

    fn named(&self) -> impl Iterator<Item = &str> {
        self.repeated().filter(|resource| *resource != OTHER).take(MAX_RESOURCES)
    }

    /// The resources that are worth a mirror.
    fn repeated(&self) -> impl Iterator<Item = &str> {
        self.reads.iter().filter(|(_, count)| *count >= MIN_READS).map(|(resource, _)| *resource)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_reads_get_a_mirror() {
        let settings = Settings::default();
        let remedies = |reads: &[(&'static str, u64)]| Remedies::new(reads.iter().copied(), &settings);
        let one_off =
            remedies(&[("pods", 3), ("nodes", 2), ("services", 2), ("secrets", 1), ("namespaces", 1)]);
        assert_eq!((one_off.preload("json"), one_off.if_repeated("Do it.")), (None, None));
        let mixed = remedies(&[("other", 50), ("pods", MIN_READS), ("nodes", MIN_READS - 1)]);
        assert_eq!(mixed.preload("json").unwrap(), "Add --preload pods:json.");
        assert!(remedies(&[("other", 50)]).preload("json").unwrap().contains("RESOURCE:json"));
    }

    #[test]
    fn ticks_are_suggested_only_for_resources_that_can_get_them() {
        let chart = Some(Chart { role: "serve" });
        for (chart, resources, expected) in [
            (None, vec!["events", "events.events.k8s.io"], "Read at"),
            (None, vec!["events", "pods"], "Use --tick for pods, or"),
            (chart, vec!["pods"], "Read at"),
            (chart, vec!["events", "pods", "services"], "Use --tick for services, or"),
        ] {
            let settings = Settings { chart, ..Settings::default() };
            let remedy =
                Remedies::new(resources.into_iter().map(|resource| (resource, 1)), &settings).freshness();
            assert!(remedy.starts_with(expected), "{remedy}");
        }
    }

    #[test]
    fn the_value_of_mirror_keeps_the_present_names() {
        let settings = Settings { mirror_flag: vec!["pods".into(), "deploy".into()], chart: None };
        for (resource, reads, expected) in [
            ("services", MIN_READS, "Use --mirror pods,deploy,services."),
            ("secrets", MIN_READS, "Use --mirror pods,deploy,secrets, if weir may hold all Secrets."),
            ("services", 1, "For a resource that is read often, use --mirror pods,deploy,RESOURCE."),
        ] {
            assert_eq!(Remedies::new([(resource, reads)].into_iter(), &settings).mirror(), expected);
        }
    }
}
