//! Deterministic pods in kube-apiserver's format, derived from their index so that runs measure the same
//! bytes. Key and UID do not depend on size, so a resized pod stays on its shard.

mod message;

use std::fmt::Write as _;
use std::sync::Arc;

use rand::rngs::SmallRng;
use rand::{Rng, SeedableRng};
use weir_core::interest::{Interest, Scope};
use weir_core::mirror::{BookmarkTemplate, Format, JsonForm, MirrorEncoding, MirrorFacts, MirrorSpec};
use weir_core::object::ObjectSchema;
use weir_core::selector::{FieldSelector, FieldTable, FieldTerm, LabelSelector};
use weir_core::{GroupVersionResource, Object, ResourceVersion};

/// Pods per namespace.
const PODS_PER_NAMESPACE: usize = 1_000;
/// Approximate size of one environment variable.
const SETTING_BYTES: usize = 76;

/// A pod's index, which determines its identity.
#[derive(Clone, Copy, Debug)]
pub struct PodNumber(pub usize);

/// Size range of pods, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct PodBytes {
    /// Approximate minimum.
    pub least: usize,
    /// Approximate maximum.
    pub most: usize,
}

/// Description of a pod mirror.
#[derive(Clone, Debug)]
pub struct PodMirror {
    /// The mirror's specification.
    pub spec: Arc<MirrorSpec>,
    /// Upstream details that responses reproduce.
    pub facts: MirrorFacts,
}

impl PodNumber {
    /// The pod's JSON at `rv`, with a size in the given range.
    pub fn json(self, rv: ResourceVersion, size: PodBytes) -> String {
        let mut rng = SmallRng::seed_from_u64(self.0 as u64);
        let target = rng.random_range(size.least..=size.most);
        let mut text = self.head(rv);
        let tail = self.tail();
        text.push_str(
            r#""spec":{"containers":[{"name":"web","image":"registry.example.com/web:1.27","env":["#,
        );
        let mut index = 0;
        while text.len() + tail.len() + SETTING_BYTES <= target {
            let comma = if index == 0 { "" } else { "," };
            let value: u128 = rng.random();
            // Writing to a String cannot fail.
            let _ = write!(text, r#"{comma}{{"name":"SETTING_{index:04}","value":"{value:032x}"}}"#);
            index += 1;
        }
        text.push_str(&tail);
        text
    }

    /// The pod in protobuf. `size` refers to its JSON.
    pub fn message(self, rv: ResourceVersion, size: PodBytes) -> Vec<u8> {
        message::from_json(&self.json(rv, size))
    }

    /// The name of its node. Every pod has a node of its own.
    pub fn node(self) -> String {
        format!("node-{:05}", self.0)
    }

    fn uid(self) -> String {
        let mut rng = SmallRng::seed_from_u64(!(self.0 as u64));
        let a: u64 = rng.random();
        let b: u64 = rng.random();
        format!(
            "{:08x}-{:04x}-4{:03x}-{:04x}-{:012x}",
            a >> 32,
            a >> 16 & 0xffff,
            a & 0x0fff,
            b >> 48 & 0x3fff | 0x8000,
            b & 0xffff_ffff_ffff
        )
    }

    fn head(self, rv: ResourceVersion) -> String {
        let namespace = self.0 / PODS_PER_NAMESPACE;
        let app = self.0 / 10;
        format!(
            concat!(
                r#"{{"metadata":{{"name":"web-{number:07}","namespace":"team-{namespace:03}","uid":"{uid}","#,
                r#""resourceVersion":"{rv}","creationTimestamp":"2026-11-30T08:00:00Z","#,
                r#""labels":{{"app":"web-{app:06}","pod-template-hash":"{hash:010x}","tier":"front"}}}},"#,
            ),
            number = self.0,
            namespace = namespace,
            uid = self.uid(),
            rv = rv,
            app = app,
            hash = app * 2_654_435_761_usize % 0xff_ffff_ffff,
        )
    }

    fn tail(self) -> String {
        let ip = format!("10.{}.{}.{}", self.0 >> 16 & 255, self.0 >> 8 & 255, self.0 & 255);
        format!(
            concat!(
                r#"]}}],"restartPolicy":"Always","serviceAccountName":"web","nodeName":"{node}","#,
                r#""schedulerName":"default-scheduler"}},"#,
                r#""status":{{"phase":"Running","podIP":"{ip}","podIPs":[{{"ip":"{ip}"}}]}}}}"#,
            ),
            node = self.node(),
            ip = ip,
        )
    }
}

impl PodBytes {
    /// The smallest pod, without environment variables.
    pub const SMALL: Self = Self { least: 0, most: 0 };

    /// Approximately `bytes` bytes.
    pub const fn about(bytes: usize) -> Self {
        Self { least: bytes, most: bytes }
    }
}

impl PodMirror {
    /// A mirror of core/v1 pods in JSON.
    pub fn new() -> Self {
        Self::encoded(MirrorEncoding::JSON)
    }

    /// A mirror of core/v1 pods in an encoding of whole objects.
    pub fn encoded(encoding: MirrorEncoding) -> Self {
        let id = GroupVersionResource::new("", "v1", "pods").mirrored_as(encoding);
        let table = FieldTable::of(&id.resource, None).expect("pods have a field table");
        let spec = MirrorSpec {
            id,
            kind: "Pod".into(),
            is_namespaced: true,
            form: JsonForm::BuiltIn,
            schema: Arc::new(ObjectSchema::of(table, encoding).expect("the paths of pods are well formed")),
        };
        let bookmark = BookmarkTemplate::composed(&spec);
        let facts = MirrorFacts {
            list_kind: "PodList".into(),
            warnings: Vec::new(),
            lists_say_more: false,
            bookmark,
        };
        Self { spec: Arc::new(spec), facts }
    }

    /// A pod as the mirror keeps it.
    pub fn object(&self, pod: PodNumber, rv: ResourceVersion, size: PodBytes) -> Arc<Object> {
        let bytes = match self.spec.id.encoding.format {
            Format::Json => pod.json(rv, size).into_bytes(),
            Format::Protobuf => pod.message(rv, size),
        };
        Arc::new(Object::parse(&bytes, &self.spec.schema).expect("a generated pod parses"))
    }

    /// The first `count` pods, in key order, all at one revision.
    pub fn objects(&self, count: usize, rv: ResourceVersion, size: PodBytes) -> Vec<Arc<Object>> {
        (0..count).map(|number| self.object(PodNumber(number), rv, size)).collect()
    }

    /// The interest of one kubelet: the pods of a node.
    pub fn of_node(&self, pod: PodNumber) -> Arc<Interest> {
        let selector = FieldSelector::equals("spec.nodeName", &pod.node());
        let fields: Vec<FieldTerm> =
            self.spec.schema.table().resolve(&selector).expect("spec.nodeName is selectable");
        Arc::new(Interest::new(Scope::default(), LabelSelector::everything(), fields, None))
    }
}

impl Default for PodMirror {
    fn default() -> Self {
        Self::new()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pod_keeps_key_and_uid_whatever_its_size() {
        let mirror = PodMirror::new();
        let large =
            mirror.object(PodNumber(71_234), ResourceVersion::new(7), PodBytes { least: 2_000, most: 6_000 });
        let small = mirror.object(PodNumber(71_234), ResourceVersion::new(8), PodBytes::SMALL);
        assert!((1_900..=6_000).contains(&large.bytes().len()), "{}", large.bytes().len());
        assert!(small.bytes().len() < 700, "{}", small.bytes().len());
        assert_eq!((large.key(), large.uid()), (small.key(), small.uid()));
        assert!(mirror.of_node(PodNumber(71_234)).matches(&small));
        assert!(!mirror.of_node(PodNumber(71_235)).matches(&small));
    }

    #[test]
    fn a_pod_is_the_same_in_either_format() {
        let of = |encoding| {
            let mirror = PodMirror::encoded(encoding);
            let pod = mirror.object(PodNumber(71_234), ResourceVersion::new(7), PodBytes::about(2_000));
            let fields =
                (0..mirror.spec.schema.table().fields().len()).map(|field| pod.field(field).to_owned());
            let labels = ["app", "pod-template-hash", "tier"].map(|key| pod.label(key).map(str::to_owned));
            (pod.key().clone(), pod.uid().to_owned(), pod.rv(), fields.collect::<Vec<_>>(), labels)
        };
        assert_eq!(of(MirrorEncoding::JSON), of(MirrorEncoding::PROTOBUF));
    }

    #[test]
    fn keys_sort_in_index_order() {
        let keys: Vec<String> = [0, 1, 999, 1_000, 70_000]
            .map(|number| {
                PodMirror::new().object(PodNumber(number), ResourceVersion::new(7), PodBytes::SMALL)
            })
            .map(|object| object.key().to_string())
            .to_vec();
        assert!(keys.is_sorted(), "{keys:?}");
    }
}
