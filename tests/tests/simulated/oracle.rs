//! The test oracle: the simulator's log in the checker's types, and selections that match on an object's text
//! and a local hash function, independently of weir.

use std::sync::Arc;

use serde::Deserialize;
use serde_json::value::RawValue;
use weir_core::message::ChangeKind;
use weir_core::{ObjectKey, ResourceVersion};
use weir_sim::{EventType, LogDisruption, Object, Record, ResourceId, ResourceInfo, Sim};
use weir_tests::checker::{
    History, Item, ObservedEvent, ObservedList, Version, Watch, check_list, check_watch,
};

use crate::client::BufferedResponse;

/// A resource of the simulator.
#[derive(Clone, Debug)]
pub(crate) struct Collection {
    pub(crate) id: ResourceId,
    info: ResourceInfo,
    /// Whether comparisons ignore fields that only one upstream release writes.
    ignores_release: bool,
}

/// A collection's histories. Each restore starts a new one.
pub(crate) struct Oracle {
    pub(crate) histories: Vec<History>,
}

/// A request's namespace and selectors, with a predicate for the objects that they match.
#[derive(Clone)]
pub(crate) struct Selection {
    pub(crate) collection: Collection,
    pub(crate) namespace: Option<String>,
    /// Query parameters, each followed by `&`.
    pub(crate) query: String,
    predicate: Arc<dyn Fn(&Version) -> bool + Send + Sync>,
}

/// A half-open hash range, in sixteenths of the hash space.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HashRange {
    pub(crate) from: u8,
    pub(crate) to: u8,
}

#[derive(Deserialize)]
struct PartialObject {
    metadata: Metadata,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: String,
    #[serde(default)]
    namespace: String,
    uid: String,
    resource_version: String,
}

#[derive(Deserialize)]
struct List<'a> {
    metadata: ListMetadata,
    #[serde(borrow)]
    items: Vec<&'a RawValue>,
}

/// A list's `metadata`.
#[derive(Deserialize, Debug, Clone)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ListMetadata {
    resource_version: String,
    #[serde(default, rename = "continue")]
    pub(crate) token: String,
}

/// A pod default that only the simulator's newer release writes.
pub(crate) const NEW_DEFAULT: &str = r#","enableServiceLinks":true"#;

/// Parses an object's JSON.
pub(crate) fn version_of(json: &str) -> Version {
    let PartialObject { metadata } =
        serde_json::from_str(json).unwrap_or_else(|error| panic!("{error}: {json}"));
    Version {
        key: ObjectKey::new(&metadata.namespace, &metadata.name),
        uid: metadata.uid.into(),
        rv: metadata.resource_version.parse().unwrap(),
        body: json.to_owned().into(),
    }
}

fn recorded(object: &Object) -> Version {
    Version {
        key: ObjectKey::new(object.key().namespace(), object.key().name()),
        uid: object.uid().into(),
        rv: object.rv(),
        body: object.bytes().clone(),
    }
}

/// 64-bit FNV-1a, as specified for shard selectors.
pub(crate) fn fnv(text: &str) -> u64 {
    text.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

impl Collection {
    /// Looks up a resource by name, such as `pods` or `gauges.metering.weir.test`.
    pub(crate) fn named(sim: &Sim, name: &str) -> Self {
        let id = sim.resource(name).unwrap_or_else(|| panic!("no resource {name}"));
        let info = sim.read(|cluster| cluster.catalog().info(id).clone());
        Self { id, info, ignores_release: false }
    }

    /// Makes comparisons ignore which upstream release wrote an object.
    pub(crate) fn ignoring_release(self) -> Self {
        Self { ignores_release: true, ..self }
    }

    /// Normalizes a version for comparison.
    fn normalize(&self, version: &Version) -> Version {
        let mut version = version.clone();
        if self.ignores_release {
            let body = std::str::from_utf8(&version.body).unwrap();
            version.body = body.replace(NEW_DEFAULT, "").into();
        }
        version
    }

    pub(crate) fn gvr(&self) -> &weir_core::GroupVersionResource {
        &self.info.gvr
    }

    /// The ID of the collection's JSON mirror.
    pub(crate) fn mirror_id(&self) -> weir_core::MirrorId {
        self.gvr().clone().mirrored_as(weir_core::mirror::Representation::JSON)
    }

    /// The collection's path, optionally within a namespace.
    pub(crate) fn path(&self, namespace: Option<&str>) -> String {
        let gvr = self.gvr();
        let root = if gvr.group.is_empty() { "/api".to_owned() } else { format!("/apis/{}", gvr.group) };
        let prefix = namespace.map_or_else(String::new, |namespace| format!("namespaces/{namespace}/"));
        format!("{root}/{}/{prefix}{}", gvr.version, gvr.resource)
    }

    /// Parses a list. Adds `kind` and `apiVersion` to built-in items, which omit them.
    pub(crate) fn items(&self, list: &BufferedResponse) -> (ListMetadata, Vec<Version>) {
        let parsed: List<'_> =
            serde_json::from_slice(&list.body).unwrap_or_else(|error| panic!("{error}: {}", list.text()));
        let full = |item: &&RawValue| match self.info.is_custom() {
            true => version_of(item.get()),
            false => {
                let (kind, version) = (&self.info.kind, self.gvr().api_version());
                let rest = item.get().strip_prefix('{').unwrap();
                version_of(&format!(r#"{{"kind":"{kind}","apiVersion":"{version}",{rest}"#))
            }
        };
        let items = parsed.items.iter().map(full).collect();
        (parsed.metadata, items)
    }

    /// Builds the oracle from the simulator's log.
    pub(crate) fn oracle(&self, sim: &Sim) -> Oracle {
        let mut histories = vec![History::default()];
        for record in sim.log() {
            let life = histories.last_mut().unwrap();
            match record {
                Record::Event(event) if event.resource == self.id => {
                    let kind = match event.event {
                        EventType::Added | EventType::Modified => ChangeKind::Put,
                        EventType::Deleted => ChangeKind::Delete,
                    };
                    life.push(kind, self.normalize(&recorded(&event.object)));
                }
                Record::Upheaval(LogDisruption::Restored(at)) => {
                    let next = life.cut_at(at);
                    histories.push(next);
                }
                Record::Event(_) | Record::Upheaval(_) => {}
            }
        }
        Oracle { histories }
    }
}

impl ListMetadata {
    pub(crate) fn at(&self) -> ResourceVersion {
        self.resource_version.parse().unwrap()
    }
}

impl Oracle {
    /// The history since the last restore.
    pub(crate) fn current(&self) -> &History {
        self.histories.last().unwrap()
    }

    /// The revision of the selection's last event after `after`, if any.
    pub(crate) fn last_event(
        &self,
        selection: &Selection,
        after: ResourceVersion,
    ) -> Option<ResourceVersion> {
        let now = self.current();
        now.events(&*selection.predicate, after, now.last()).last().map(|seen| seen.version.rv)
    }

    /// The selection's events after `after`.
    pub(crate) fn events(&self, selection: &Selection, after: ResourceVersion) -> Vec<ObservedEvent> {
        let now = self.current();
        now.events(&*selection.predicate, after, now.last()).collect()
    }

    /// The number of selected objects.
    pub(crate) fn count(&self, selection: &Selection) -> usize {
        self.current()
            .snapshot(self.current().last())
            .iter()
            .filter(|version| (selection.predicate)(version))
            .count()
    }

    #[track_caller]
    pub(crate) fn check_watch(&self, selection: &Selection, watch: &Watch) {
        let normalize = |item: &Item| match item {
            Item::Event(ObservedEvent { kind, version }) => {
                Item::Event(ObservedEvent { kind: *kind, version: selection.collection.normalize(version) })
            }
            Item::Bookmark(at) => Item::Bookmark(*at),
        };
        let watch = &Watch { items: watch.items.iter().map(normalize).collect(), ..*watch };
        if let Err(fault) = check_watch(self.current(), &*selection.predicate, watch) {
            let at = watch.items.iter().map(|item| match item {
                Item::Event(seen) => format!("{:?}@{}", seen.kind, seen.version.rv),
                Item::Bookmark(at) => format!("bookmark@{at}"),
            });
            panic!("{selection:?} from {}: {fault}\n{:?}", watch.after, at.collect::<Vec<_>>());
        }
    }

    /// Checks a list, with its pages joined.
    #[track_caller]
    pub(crate) fn check_list(&self, selection: &Selection, listing: &ObservedList) {
        let items = listing.items.iter().map(|version| selection.collection.normalize(version)).collect();
        let listing = &ObservedList { items, ..*listing };
        if let Err(fault) = check_list(self.current(), &*selection.predicate, listing) {
            panic!("{selection:?}: {fault}");
        }
    }
}

impl Selection {
    /// All objects of a collection.
    pub(crate) fn all(collection: &Collection) -> Self {
        Self {
            collection: collection.clone(),
            namespace: None,
            query: String::new(),
            predicate: Arc::new(|_| true),
        }
    }

    pub(crate) fn in_namespace(self, namespace: &str) -> Self {
        let owned = namespace.to_owned();
        let predicate = move |version: &Version| version.key.namespace() == owned;
        Self { namespace: Some(namespace.to_owned()), ..self.and("", predicate) }
    }

    /// Objects with this `tier` label. The key appears nowhere else in an object.
    pub(crate) fn tier(self, tier: &str) -> Self {
        let text = format!(r#""tier":"{tier}""#);
        let predicate = move |version: &Version| contains(version, &text);
        self.and(&format!("labelSelector=tier%3D{tier}&"), predicate)
    }

    pub(crate) fn not_tier(self, tier: &str) -> Self {
        let text = format!(r#""tier":"{tier}""#);
        let predicate = move |version: &Version| !contains(version, &text);
        self.and(&format!("labelSelector=tier%21%3D{tier}&"), predicate)
    }

    pub(crate) fn on_node(self, node: &str) -> Self {
        let text = format!(r#""nodeName":"{node}""#);
        let predicate = move |version: &Version| contains(version, &text);
        self.and(&format!("fieldSelector=spec.nodeName%3D{node}&"), predicate)
    }

    pub(crate) fn with_unit(self, unit: &str) -> Self {
        let text = format!(r#""unit":"{unit}""#);
        let predicate = move |version: &Version| contains(version, &text);
        self.and(&format!("fieldSelector=spec.unit%3D{unit}&"), predicate)
    }

    pub(crate) fn named(self, name: &str) -> Self {
        let owned = name.to_owned();
        let predicate = move |version: &Version| version.key.name() == owned;
        let selector = weir_core::selector::FieldSelector::equals("metadata.name", name).to_string();
        self.and(&format!("fieldSelector={}&", weir_core::query::escape(&selector)), predicate)
    }

    /// Objects whose uid's hash lies in the range.
    pub(crate) fn uids(self, range: HashRange) -> Self {
        let predicate = move |version: &Version| range.contains(fnv(&version.uid));
        self.and(&range.selector("uid"), predicate)
    }

    /// Objects whose namespace's hash lies in the range.
    pub(crate) fn namespaces(self, range: HashRange) -> Self {
        let predicate = move |version: &Version| range.contains(fnv(version.key.namespace()));
        self.and(&range.selector("namespace"), predicate)
    }

    /// The request path with the selectors and `more` parameters.
    pub(crate) fn path(&self, more: &str) -> String {
        format!("{}?{}{more}", self.collection.path(self.namespace.as_deref()), self.query)
    }

    fn and(self, query: &str, also: impl Fn(&Version) -> bool + Send + Sync + 'static) -> Self {
        let before = self.predicate;
        let predicate = Arc::new(move |version: &Version| before(version) && also(version));
        Self { query: self.query + query, predicate, ..self }
    }
}

impl std::fmt::Debug for Selection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.path(""))
    }
}

fn contains(version: &Version, text: &str) -> bool {
    std::str::from_utf8(&version.body).unwrap().contains(text)
}

impl HashRange {
    pub(crate) fn contains(self, hash: u64) -> bool {
        let sixteenth = u8::try_from(hash >> 60).unwrap();
        self.from <= sixteenth && sixteenth < self.to
    }

    fn selector(self, field: &str) -> String {
        let bound = |sixteenth: u8| format!("0x{:016x}", u128::from(sixteenth) << 60);
        let (from, to) = (bound(self.from), bound(self.to));
        let text = format!("shardRange(object.metadata.{field},'{from}','{to}')");
        format!("shardSelector={}&", text.replace('\'', "%27").replace(',', "%2C"))
    }
}
