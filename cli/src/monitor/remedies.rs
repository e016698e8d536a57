//! Spells out the flags that would give passed reads a mirror. Such a mirror is kept for good, so only repeated reads get one.

use crate::report::text::Text;

/// The passed reads of one resource from which a mirror is recommended. Fewer are a person looking around, and cost the
/// apiserver less than a mirror's list and watch would.
const MIN_READS: u64 = 10;

/// The most resources in a remedy: those that `weir status` names beside it.
const MAX_RESOURCES: usize = 5;

/// The resources of one cause that are worth a mirror.
pub(super) struct Remedies<'a> {
    repeated: Vec<&'a str>,
    mirror_flag: &'a [Text],
}

impl<'a> Remedies<'a> {
    /// `reads` has each resource's label and passed reads, most frequent first.
    pub(super) fn new(reads: impl Iterator<Item = (&'a str, u64)>, mirror_flag: &'a [Text]) -> Self {
        let repeated = reads.filter(|(_, count)| *count >= MIN_READS).map(|(resource, _)| resource);
        Self { repeated: repeated.collect(), mirror_flag }
    }

    /// `remedy`, if any resource is read repeatedly.
    pub(super) fn if_repeated(&self, remedy: &str) -> Option<String> {
        (!self.repeated.is_empty()).then(|| remedy.to_owned())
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
        let present = self.mirror_flag.iter().map(Text::as_str).collect::<Vec<_>>().join(",");
        let added: Vec<_> = self.named().collect();
        if added.is_empty() {
            return format!("For a resource that is read often, use --mirror {present},RESOURCE.");
        }
        let condition = if added.contains(&"secrets") { ", if weir may hold all Secrets" } else { "" };
        format!("Use --mirror {present},{}{condition}.", added.join(","))
    }

    fn named(&self) -> impl Iterator<Item = &str> {
        // The label `other` stands for resources whose names were not kept.
        self.repeated.iter().copied().filter(|resource| *resource != "other").take(MAX_RESOURCES)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_repeated_reads_get_a_mirror() {
        let remedies = |reads: &[(&'static str, u64)]| Remedies::new(reads.iter().copied(), &[]);
        let one_off =
            remedies(&[("pods", 3), ("nodes", 2), ("services", 2), ("secrets", 1), ("namespaces", 1)]);
        assert_eq!((one_off.preload("json"), one_off.if_repeated("Do it.")), (None, None));
        let mixed = remedies(&[("other", 50), ("pods", MIN_READS), ("nodes", MIN_READS - 1)]);
        assert_eq!(mixed.preload("json").unwrap(), "Add --preload pods:json.");
        assert!(remedies(&[("other", 50)]).preload("json").unwrap().contains("RESOURCE:json"));
    }

    #[test]
    fn the_value_of_mirror_keeps_the_present_names() {
        let flag = ["pods", "deploy"].map(Text::from);
        for (resource, reads, expected) in [
            ("services", MIN_READS, "Use --mirror pods,deploy,services."),
            ("secrets", MIN_READS, "Use --mirror pods,deploy,secrets, if weir may hold all Secrets."),
            ("services", 1, "For a resource that is read often, use --mirror pods,deploy,RESOURCE."),
        ] {
            assert_eq!(Remedies::new([(resource, reads)].into_iter(), &flag).mirror(), expected);
        }
    }
}
