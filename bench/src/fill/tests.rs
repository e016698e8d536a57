//! Tests that generated objects have the requested size and are deterministic.

use super::objects::ObjectBodies;
use super::{FillSettings, key};
use crate::collection::ResourceKind;

fn settings(kind: ResourceKind, size: usize) -> FillSettings {
    FillSettings { kind, count: 10, size, namespaces: 3, nodes: 5, under_way: 1 }
}

#[test]
fn objects_have_the_requested_size() {
    for kind in ResourceKind::ALL {
        for size in [8_000, 40_000] {
            let settings = settings(kind, size);
            let bodies = ObjectBodies::new(settings, &key(settings, 7), 7);
            let length = bodies.object.len() + bodies.status.map_or(0, |status| status.len());
            let is_near = |length: usize| length.abs_diff(size) < size / 10;
            assert!(is_near(length), "{kind}: {length} for {size}");
        }
    }
}

#[test]
fn objects_are_deterministic_and_spread_by_index() {
    let settings = settings(ResourceKind::Pods, 0);
    assert_eq!(key(settings, 4).as_str(), "weir-bench-0001/pod-0000004");
    let bodies = |number| ObjectBodies::new(settings, &key(settings, number), number).object;
    assert_eq!(bodies(4), bodies(4));
    let pod: serde_json::Value = serde_json::from_slice(&bodies(9)).unwrap();
    assert_eq!(pod["spec"]["nodeName"], "weir-bench-node-00004");
    assert_eq!(pod["metadata"]["labels"]["tier"], "tier-009");
    assert!(pod["metadata"]["managedFields"][0].is_object());
}

#[test]
fn padding_does_not_compress_to_nothing() {
    for kind in [ResourceKind::ConfigMaps, ResourceKind::Secrets, ResourceKind::Nodes] {
        let settings = settings(kind, 100_000);
        let object = ObjectBodies::new(settings, &key(settings, 7), 7).object;
        let mut gzip = flate2::read::GzEncoder::new(&*object, flate2::Compression::default());
        let compressed = std::io::copy(&mut gzip, &mut std::io::sink()).unwrap();
        assert!(compressed > 20_000, "{kind}: {compressed}");
    }
}
