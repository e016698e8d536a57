//! Chooses the mirrors to abandon. They get the memory in the order of their rank, and one that does not fit in the rest
//! goes. The ranks are:
//!
//! 1. preloaded mirrors, and mirrors with a sharded watch of all namespaces;
//! 2. small loaded mirrors;
//! 3. all others, by their readers, including those whose reads are passed through.
//!
//! Every proxy reports its readers to all shard nodes. Sizes differ between nodes and hardly enter the rank, so all nodes
//! abandon the same mirror.
//!
//! A loading mirror displaces others only if it is expected to fit in the end: by its size at an earlier attempt, and by
//! the objects that have arrived so far. Only the process with the feed can extrapolate. On another node, a mirror that
//! loads for the first time can displace others and then turn out to be too large.

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::time::Duration;

use tokio::time::Instant;
use weir_core::mirror::{Format, Representation};
use weir_core::{GroupVersionResource, MirrorId};

use super::footprint::Footprint;

/// A loaded mirror below this part of the limit outranks larger ones: ending its watches would free almost nothing.
const SMALL_DIVISOR: usize = 100;
/// How long an abandoned mirror is expected to need as much memory again.
const SIZE_EXPIRY: Duration = Duration::from_secs(24 * 3_600);

#[derive(Debug, Default)]
pub(super) struct Ranking {
    /// The sizes at which mirrors were abandoned. Without them, a mirror that never fits would push out those below
    /// it at each attempt to load.
    sizes: HashMap<MirrorId, (usize, Instant)>,
    /// The mirrors that have been seen loaded. Any other has content beside a list only while its shards finish their
    /// first load one by one, and would be reloaded for ever if it never fits.
    loaded: HashSet<MirrorId>,
}

impl Ranking {
    /// The mirrors that have to go to free `wanted` bytes.
    pub(super) fn choose_abandoned(
        &mut self,
        mut mirrors: Vec<Footprint>,
        wanted: usize,
        limit: usize,
    ) -> Vec<Footprint> {
        self.sizes.retain(|_, (_, at)| at.elapsed() < SIZE_EXPIRY);
        mirrors.retain(|mirror| mirror.total() > 0);
        sort_by_rank(&mut mirrors, limit);
        let mut room = mirrors.iter().map(Footprint::total).sum::<usize>().saturating_sub(wanted);
        mirrors.retain(|mirror| {
            // A loading mirror displaces others only if it is expected to fit in the end.
            let earlier = self.sizes.get(&mirror.id).map_or(0, |(bytes, _)| *bytes);
            let expected = if mirror.loading > 0 { earlier.max(mirror.expected) } else { 0 };
            let fits = mirror.total().max(expected) <= room;
            room -= if fits { mirror.total() } else { 0 };
            !fits
        });
        mirrors
    }

    /// The mirrors that hold a list beside the content that it replaces, the lowest rank first.
    pub(super) fn relisting(&self, mut mirrors: Vec<Footprint>, limit: usize) -> Vec<Footprint> {
        mirrors.retain(|mirror| mirror.is_relisting() && self.loaded.contains(&mirror.id));
        sort_by_rank(&mut mirrors, limit);
        mirrors.reverse();
        mirrors
    }

    /// Records the mirrors that a check has left.
    pub(super) fn record_loaded(&mut self, mirrors: &[Footprint]) {
        let with_content = mirrors.iter().filter(|mirror| mirror.stored > 0);
        let loaded = with_content.filter(|mirror| mirror.loading == 0 || self.loaded.contains(&mirror.id));
        self.loaded = loaded.map(|mirror| mirror.id.clone()).collect();
    }

    pub(super) fn record_reloaded(&mut self, mirror: &Footprint) {
        self.loaded.remove(&mirror.id);
    }

    pub(super) fn record_abandoned(&mut self, mirror: &Footprint) {
        // A relist holds the objects twice, which a first load does not.
        let needed = mirror.stored.max(mirror.loading);
        if self.sizes.get(&mirror.id).is_none_or(|(bytes, _)| *bytes < needed) {
            self.sizes.insert(mirror.id.clone(), (needed, Instant::now()));
        }
    }
}

/// Puts the highest rank first.
fn sort_by_rank(mirrors: &mut [Footprint], limit: usize) {
    mirrors.sort_by_cached_key(|mirror| {
        let is_loaded = mirror.loading == 0;
        let is_small = is_loaded && mirror.total() < limit / SMALL_DIVISOR;
        // Powers of two, so that a few readers more or less seldom change the order.
        let readers = mirror.demand.readers.checked_ilog2();
        Reverse((mirror.demand.is_essential, is_small, readers, is_loaded, tie_break(&mirror.id)))
    });
}

/// All nodes must agree on this order, also during an upgrade, so it does not follow the declarations of the types.
fn tie_break(id: &MirrorId) -> impl Ord + use<> {
    let GroupVersionResource { group, version, resource } = id.resource.clone();
    let representation = id.representation;
    let is_protobuf = representation.format() == Format::Protobuf;
    let is_metadata = matches!(representation, Representation::Metadata(_));
    (group, version, representation.has_columns(), resource, is_protobuf, is_metadata)
}

#[cfg(test)]
mod tests {
    use weir_proto::Demand;

    use super::*;

    const LIMIT: usize = 1_000;

    fn loaded(name: &str, stored: usize, readers: u32) -> Footprint {
        Footprint {
            id: MirrorId::json("", "v1", name),
            stored,
            loading: 0,
            expected: 0,
            is_list_for_others: false,
            ring: None,
            demand: Demand { readers, is_essential: false },
        }
    }

    fn loading(name: &str, loading: usize, readers: u32) -> Footprint {
        Footprint { loading, ..loaded(name, 0, readers) }
    }

    fn abandon(ranking: &mut Ranking, mirrors: &[Footprint]) -> Vec<String> {
        let excess = mirrors.iter().map(Footprint::total).sum::<usize>() - LIMIT;
        let abandoned = ranking.choose_abandoned(mirrors.to_vec(), excess, LIMIT);
        abandoned.iter().for_each(|mirror| ranking.record_abandoned(mirror));
        abandoned.iter().map(|mirror| mirror.id.resource.resource.to_string()).collect()
    }

    #[test]
    fn a_loading_mirror_displaces_another_only_if_it_is_expected_to_fit() {
        for (expected, abandoned) in [(900, "quiet"), (1_100, "wanted")] {
            let mirrors = [loaded("quiet", 400, 1), Footprint { expected, ..loading("wanted", 601, 500) }];
            assert_eq!(abandon(&mut Ranking::default(), &mirrors), [abandoned]);
        }
    }

    #[test]
    fn the_least_wanted_mirror_that_makes_room_goes() {
        let essential =
            Footprint { demand: Demand { readers: 0, is_essential: true }, ..loaded("a", 600, 0) };
        for (case, mirrors) in [
            ("a fleet's mirror loads", vec![loaded("goes", 300, 1), loading("pods", 701, 500)]),
            ("a fleet's mirror is larger", vec![loaded("goes", 300, 1), loaded("pods", 701, 500)]),
            ("about the same demand", vec![loaded("a", 700, 100), loading("goes", 301, 110)]),
            ("a tie, on one node", vec![loaded("goes", 499, 5), loaded("pods", 502, 5)]),
            ("that tie on another", vec![loaded("goes", 502, 5), loaded("pods", 499, 5)]),
            ("it alone is too large", vec![loaded("a", 300, 1), loaded("goes", 1_001, 500)]),
            ("a small mirror stays", vec![loaded("a", 5, 0), loaded("goes", 300, 2), loaded("pods", 696, 9)]),
            ("an essential mirror stays", vec![essential, loaded("goes", 500, 500)]),
        ] {
            assert_eq!(abandon(&mut Ranking::default(), &mirrors), ["goes"], "{case}");
        }
    }

    #[test]
    fn the_peak_of_a_relist_does_not_count_against_the_next_load() {
        let mut ranking = Ranking::default();
        assert_eq!(
            abandon(&mut ranking, &[Footprint { loading: 451, ..loaded("pods", 550, 500) }]),
            ["pods"]
        );
        assert_eq!(abandon(&mut ranking, &[loaded("table", 500, 1), loading("pods", 501, 500)]), ["table"]);
    }

    #[test]
    fn only_a_mirror_that_was_loaded_and_replaces_its_own_content_is_reloaded_and_only_once() {
        let mut ranking = Ranking::default();
        let relisting = Footprint { loading: 451, ..loaded("pods", 550, 500) };
        let mut check = |mirror: &Footprint| {
            let reloaded = ranking.relisting(vec![mirror.clone()], LIMIT);
            reloaded.iter().for_each(|mirror| ranking.record_reloaded(mirror));
            ranking.record_loaded(std::slice::from_ref(mirror));
            !reloaded.is_empty()
        };
        let for_others = Footprint { is_list_for_others: true, ..relisting.clone() };
        let states = [&relisting, &loaded("pods", 550, 500), &for_others, &relisting, &relisting];
        assert_eq!(states.map(&mut check), [false, false, false, true, false]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_mirror_that_has_not_fit_alone_pushes_out_no_other_for_a_day() {
        let mut ranking = Ranking::default();
        assert_eq!(abandon(&mut ranking, &[loading("pods", 1_001, 500)]), ["pods"]);
        let retry = [loaded("nodes", 300, 1), loading("pods", 701, 500)];
        for _ in 0..2 {
            assert_eq!(abandon(&mut ranking, &retry), ["pods"]);
            tokio::time::advance(SIZE_EXPIRY / 2).await;
        }
        assert_eq!(abandon(&mut ranking, &retry), ["nodes"]);
    }

    #[test]
    fn ties_are_broken_in_a_fixed_order() {
        let id = |name, representation| GroupVersionResource::new("", "v1", name).mirrored_as(representation);
        let ids = [
            id("pods", Representation::JSON),
            id("pods", Representation::Metadata(Format::Json)),
            id("pods", Representation::PROTOBUF),
            id("pods", Representation::Metadata(Format::Protobuf)),
            id("services", Representation::JSON),
            id("pods", Representation::Table),
        ];
        assert!(ids.is_sorted_by_key(tie_break));
    }
}
