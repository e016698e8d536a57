//! A collection whose updates are computed from their index, so nothing is stored. All events have the same
//! length and revision offset, so watchers verify them without parsing and leave the CPU to weir.

use std::fmt::Write as _;
use std::ops::Range;
use std::sync::Arc;

use anyhow::{Result, ensure};
use tokio::sync::watch;
use weir_core::{MirrorId, ResourceVersion};

/// The revision before the first update. The next nine billion have the same number of digits.
pub const LISTED_AT: ResourceVersion = ResourceVersion::new(1_000_000_000);

/// Index step between updated objects. It is prime so that every object gets updated and consecutive updates
/// are far apart in the store.
const STRIDE: u64 = 7_919;

/// Approximate chunk size for events that are ready together.
const CHUNK_BYTES: usize = 64 << 10;

/// A namespaced resource of version v1.
#[derive(Clone, Copy, Debug)]
pub struct Resource {
    group: &'static str,
    /// Its name in paths.
    pub plural: &'static str,
    pub(super) kind: &'static str,
}

/// Dimensions of a collection. Its objects have a pod's body, whatever their kind.
#[derive(Clone, Copy, Debug)]
pub struct CollectionShape {
    /// Number of objects; a multiple of `nodes`.
    pub objects: u64,
    /// Approximate size of each in bytes; at least about 300.
    pub bytes: usize,
    /// Number of nodes that they are spread over.
    pub nodes: u64,
}

/// A scripted collection and its number of released updates.
#[derive(Debug)]
pub struct Script {
    resource: Resource,
    shape: CollectionShape,
    type_fields: String,
    settings: String,
    released: watch::Sender<u64>,
    is_frozen: watch::Sender<bool>,
}

/// Verifies the event stream of one watcher.
#[derive(Clone, Debug)]
pub struct StreamVerifier {
    line_bytes: usize,
    /// Byte range of the revision within a line.
    digits: Range<usize>,
    step: u64,
    next: u64,
    /// Bytes received of the current line.
    offset: usize,
    /// The revision parsed from those bytes so far.
    partial_rv: u64,
}

impl Resource {
    /// Pods, the only resource that can be selected by node.
    pub const PODS: Self = Self { group: "", plural: "pods", kind: "Pod" };
    /// Services.
    pub const SERVICES: Self = Self { group: "", plural: "services", kind: "Service" };
    /// Endpoint slices.
    pub const SLICES: Self =
        Self { group: "discovery.k8s.io", plural: "endpointslices", kind: "EndpointSlice" };

    /// Looks up a resource by its plural name.
    pub fn named(plural: &str) -> Option<Self> {
        [Self::PODS, Self::SERVICES, Self::SLICES].into_iter().find(|resource| resource.plural == plural)
    }

    /// Its mirror in JSON.
    pub fn mirror(self) -> MirrorId {
        MirrorId::json(self.group, "v1", self.plural)
    }
}

impl Script {
    /// Creates a script with no updates released.
    pub fn new(resource: Resource, shape: CollectionShape) -> Self {
        const SETTING: &str = r#",{"name":"SETTING","value":"0123456789abcdef0123456789abcdef"}"#;
        let version = resource.mirror().resource.api_version();
        let type_fields = format!(r#""kind":"{}","apiVersion":"{version}","#, resource.kind);
        let bare = Self {
            resource,
            shape,
            type_fields,
            settings: String::new(),
            released: watch::Sender::new(0),
            is_frozen: watch::Sender::new(false),
        };
        let mut object = String::new();
        bare.push_fields(&mut object, 0, LISTED_AT.get());
        let settings = SETTING.repeat(shape.bytes.saturating_sub(object.len()).div_ceil(SETTING.len()));
        Self { settings, ..bare }
    }

    /// The collection's resource.
    pub fn resource(&self) -> Resource {
        self.resource
    }

    /// The collection's dimensions.
    pub fn shape(&self) -> CollectionShape {
        self.shape
    }

    /// The revision of each object after the first `updates` updates.
    pub fn revisions(&self, updates: u64) -> Arc<[u64]> {
        let mut revisions = vec![LISTED_AT.get(); self.shape.objects as usize];
        for update in 0..updates {
            revisions[self.updated_by(update) as usize] = revision(update);
        }
        revisions.into()
    }

    /// Releases updates up to a total of `updates`.
    pub fn release(&self, updates: u64) {
        self.released.send_if_modified(|released| std::mem::replace(released, updates) != updates);
    }

    /// Stalls or resumes the watches. Empty lists still report the current revision.
    pub fn set_frozen(&self, is_frozen: bool) {
        self.is_frozen.send_replace(is_frozen);
    }

    /// The watch path for a watcher, and the verifier for its stream. If there are several nodes, watchers
    /// are assigned to them round-robin.
    pub fn watch(&self, watcher: u64) -> (String, StreamVerifier) {
        let nodes = self.shape.nodes;
        let collection = self.resource.mirror().resource.collection_path();
        let first = watcher % nodes;
        let mut path = format!("{collection}?watch=true&resourceVersion={LISTED_AT}");
        if nodes > 1 {
            path += &format!("&fieldSelector=spec.nodeName%3Dnode-{:05}", first * STRIDE % nodes);
        }
        let mut line = String::new();
        let next = revision(first);
        self.push_line(&mut line, first);
        let start = line.find(&format!("\"{next}\"")).expect("an event has its revision") + 1;
        let digits = start..start + next.to_string().len();
        (path, StreamVerifier { line_bytes: line.len(), digits, step: nodes, next, offset: 0, partial_rv: 0 })
    }

    /// A page of the list before the first update.
    pub(super) fn page(&self, from: u64, limit: u64) -> String {
        let end = from.saturating_add(limit).min(self.shape.objects);
        let mut items = String::new();
        for number in from..end {
            items.push_str(if number == from { "{" } else { ",{" });
            self.push_fields(&mut items, number, LISTED_AT.get());
            items.push('}');
        }
        let next = if end < self.shape.objects { format!(r#","continue":"{end}""#) } else { String::new() };
        self.list(LISTED_AT.get(), &next, &items)
    }

    /// An empty list at the current revision.
    pub(super) fn empty_list(&self) -> String {
        self.list(LISTED_AT.get() + *self.released.borrow(), "", "")
    }

    /// Waits for update `from`, then returns a chunk of events starting there and the next update's index.
    pub(super) async fn lines(&self, from: u64) -> (String, u64) {
        let mut released = self.released.subscribe();
        let end = *released.wait_for(|released| *released > from).await.expect("self owns the sender");
        self.is_frozen.subscribe().wait_for(|is_frozen| !is_frozen).await.expect("self owns the sender");
        let mut lines = String::new();
        let mut next = from;
        while next < end && lines.len() < CHUNK_BYTES {
            self.push_line(&mut lines, next);
            next += 1;
        }
        (lines, next)
    }

    fn list(&self, rv: u64, more: &str, items: &str) -> String {
        let kind = self.resource.kind;
        let version = self.resource.mirror().resource.api_version();
        let metadata = format!(r#"{{"resourceVersion":"{rv}"{more}}}"#);
        format!(r#"{{"kind":"{kind}List","apiVersion":"{version}","metadata":{metadata},"items":[{items}]}}"#)
    }

    /// The number of the object that an update changes.
    fn updated_by(&self, update: u64) -> u64 {
        update * STRIDE % self.shape.objects
    }

    pub(super) fn push_line(&self, text: &mut String, update: u64) {
        text.push_str(r#"{"type":"MODIFIED","object":{"#);
        text.push_str(&self.type_fields);
        self.push_fields(text, self.updated_by(update), revision(update));
        text.push_str("}}\n");
    }

    pub(super) fn push_fields(&self, text: &mut String, number: u64, rv: u64) {
        // Writing to a String cannot fail.
        let _ = write!(
            text,
            concat!(
                r#""metadata":{{"name":"web-{number:07}","namespace":"default","#,
                r#""uid":"{number:08x}-7c1e-4b5a-9d3f-5e8a2c6b4f10","resourceVersion":"{rv}","#,
                r#""labels":{{"app":"web","tier":"front"}}}},"#,
                r#""spec":{{"containers":[{{"name":"web","env":[{{"name":"A"}}{settings}]}}],"#,
                r#""nodeName":"node-{node:05}"}},"status":{{"phase":"Running"}}"#,
            ),
            number = number,
            rv = rv,
            settings = self.settings,
            node = number % self.shape.nodes,
        );
    }
}

impl StreamVerifier {
    /// Verifies a chunk of the stream and returns the number of events completed in it. Fails on an event
    /// with the wrong revision or length.
    pub fn verify(&mut self, mut chunk: &[u8]) -> Result<u64> {
        let mut events = 0;
        while !chunk.is_empty() {
            let at = self.offset;
            let (part, rest) = chunk.split_at(chunk.len().min(self.line_bytes - at));
            let within = |index: usize| index.saturating_sub(at).min(part.len());
            let digits = &part[within(self.digits.start)..within(self.digits.end)];
            let rv = digits
                .iter()
                .fold(self.partial_rv, |rv, digit| rv * 10 + u64::from(digit.wrapping_sub(b'0')));
            self.offset += part.len();
            self.partial_rv = rv;
            chunk = rest;
            if self.offset == self.line_bytes {
                let is_expected = rv == self.next && part.ends_with(b"\n");
                ensure!(
                    is_expected,
                    "expected revision {}, got: {:.300}",
                    self.next,
                    String::from_utf8_lossy(part)
                );
                self.offset = 0;
                self.partial_rv = 0;
                self.next += self.step;
                events += 1;
            }
        }
        Ok(events)
    }
}

fn revision(update: u64) -> u64 {
    LISTED_AT.get() + 1 + update
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Feeds these updates to the verifier for the second of four nodes.
    fn verify_updates(updates: &[u64], chunk_bytes: usize) -> Result<u64> {
        let script = Script::new(Resource::PODS, CollectionShape { objects: 100, bytes: 1_000, nodes: 4 });
        let mut lines = String::new();
        let (_, mut expected) = script.watch(1);
        updates.iter().for_each(|update| script.push_line(&mut lines, *update));
        lines.as_bytes().chunks(chunk_bytes).map(|chunk| expected.verify(chunk)).sum()
    }

    #[test]
    fn events_are_counted_across_chunk_boundaries() {
        for chunk_bytes in [1, 7, 1_000, 10_000] {
            assert_eq!(verify_updates(&[1, 5, 9], chunk_bytes).unwrap(), 3);
        }
    }

    #[test]
    fn gaps_duplicates_and_other_nodes_events_are_rejected() {
        for updates in [[1, 9], [1, 1], [1, 2]] {
            assert!(verify_updates(&updates, 7).is_err(), "{updates:?}");
        }
    }
}
