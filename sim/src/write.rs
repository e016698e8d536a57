//! Write semantics: validation, server-set fields and no-op writes.
//!
//! A write that changes nothing succeeds without an event. Deleting an object with finalizers only sets its
//! `deletionTimestamp`; the write that removes the last finalizer deletes it.

use std::sync::Arc;

use weir_core::Status;

use crate::catalog::{ResourceId, ResourceInfo};
use crate::clock::Clock;
use crate::errors;
use crate::json::Node;
use crate::log::{EventType, Log, LogEvent};
use crate::object::{Object, StoreKey};
use crate::seed::Seed;

/// One write.
#[derive(Debug, Clone)]
pub enum Op {
    /// Creates an object, named by `metadata.name` or generated from `metadata.generateName`.
    Create {
        /// The resource.
        resource: ResourceId,
        /// The namespace.
        namespace: Option<String>,
        /// The object as the client sends it.
        body: Node,
    },
    /// Replaces an object; a resourceVersion in the body must be the current one.
    Update {
        /// The resource.
        resource: ResourceId,
        /// The object.
        key: StoreKey,
        /// The object as the client sends it.
        body: Node,
    },
    /// Applies a JSON merge patch.
    Patch {
        /// The resource.
        resource: ResourceId,
        /// The object.
        key: StoreKey,
        /// The patch.
        patch: Node,
    },
    /// Deletes an object.
    Delete {
        /// The resource.
        resource: ResourceId,
        /// The object.
        key: StoreKey,
        /// Preconditions for the deletion.
        only_if: Preconditions,
    },
}

/// Preconditions for deleting an object.
#[derive(Debug, Clone, Default)]
pub struct Preconditions {
    /// Its uid.
    pub(crate) uid: Option<String>,
    /// Its resourceVersion.
    pub(crate) rv: Option<String>,
}

/// Result of a write.
#[derive(Debug, Clone)]
pub struct WriteOutcome {
    /// The object to return in the response.
    pub object: Arc<Object>,
    /// The logged event; `None` for a no-op write.
    pub event: Option<Arc<LogEvent>>,
}

/// The log and context, borrowed for one write.
#[derive(Debug)]
pub(crate) struct LogWriter<'a> {
    pub(crate) log: &'a mut Log,
    pub(crate) seed: &'a mut Seed,
    pub(crate) clock: Clock,
    pub(crate) resource: ResourceId,
    pub(crate) info: &'a ResourceInfo,
}

impl Op {
    /// The resource that it changes.
    pub(crate) fn resource(&self) -> ResourceId {
        match self {
            Self::Create { resource, .. }
            | Self::Update { resource, .. }
            | Self::Patch { resource, .. }
            | Self::Delete { resource, .. } => *resource,
        }
    }
}

impl LogWriter<'_> {
    /// Applies a write.
    ///
    /// # Errors
    ///
    /// 404, 409 or 422, with kube-apiserver's messages.
    pub(crate) fn write(&mut self, op: Op) -> Result<WriteOutcome, Status> {
        match op {
            Op::Create { namespace, body, .. } => self.create(namespace, body),
            Op::Update { key, body, .. } => self.update(&key, body),
            Op::Patch { key, patch, .. } => {
                let mut tree = self.current(&key)?.tree();
                tree.merge(&patch);
                self.update(&key, tree)
            }
            Op::Delete { key, only_if, .. } => self.delete(&key, &only_if),
        }
    }

    fn create(&mut self, namespace: Option<String>, mut tree: Node) -> Result<WriteOutcome, Status> {
        let name = self.name_for(&tree)?;
        if !tree.text_at(&["metadata", "resourceVersion"]).unwrap_or_default().is_empty() {
            let message = "resourceVersion should not be set on objects to be created";
            return Err(Status::new(400, "BadRequest", message));
        }
        let key = StoreKey::new(namespace.as_deref(), &name);
        if self.find(&key).is_some() {
            return Err(errors::already_exists(self.info, &name));
        }
        let rv = self.log.head().next();
        let has_spec = tree.get("spec").is_some();
        let metadata = tree.entry("metadata");
        metadata.set("name", Node::from(name));
        match namespace {
            Some(namespace) => metadata.set("namespace", Node::from(namespace)),
            None => drop(metadata.remove("namespace")),
        }
        metadata.set("uid", Node::from(self.seed.uid()));
        metadata.set("creationTimestamp", Node::from(self.clock.timestamp(rv)));
        if has_spec {
            metadata.set("generation", Node::from(1));
        }
        Ok(self.append(EventType::Added, tree))
    }

    fn update(&mut self, key: &StoreKey, mut tree: Node) -> Result<WriteOutcome, Status> {
        let current = self.current(key)?;
        let stored = current.tree();
        self.check_identity(&current, &tree)?;
        keep_server_fields(&stored, &mut tree);
        tree.entry("metadata").set("resourceVersion", Node::from(current.rv().to_string()));
        if Object::from_tree(self.info, tree.clone()).bytes() == current.bytes() {
            return Ok(WriteOutcome { object: current, event: None });
        }
        if stored.get("spec") != tree.get("spec")
            && let Some(generation) = stored.at(&["metadata", "generation"])
        {
            let generation =
                if let Node::Number(number) = generation { number.as_u64().unwrap_or(0) } else { 0 };
            tree.entry("metadata").set("generation", Node::from(generation + 1));
        }
        if is_terminating(&stored) && !has_finalizers(&tree) {
            let event = self.append(EventType::Deleted, stored).event;
            return Ok(WriteOutcome { object: Arc::new(Object::from_tree(self.info, tree)), event });
        }
        Ok(self.append(EventType::Modified, tree))
    }

    fn delete(&mut self, key: &StoreKey, only_if: &Preconditions) -> Result<WriteOutcome, Status> {
        let current = self.current(key)?;
        let explain = |field: &str, expected: &str, actual: &str| {
            format!(
                "Precondition failed: {field} in precondition: {expected}, {field} in object meta: {actual}"
            )
        };
        if let Some(uid) = only_if.uid.as_deref().filter(|uid| *uid != current.uid()) {
            return Err(errors::conflict(self.info, key.name(), &explain("UID", uid, current.uid())));
        }
        let stored_rv = current.rv().to_string();
        if let Some(rv) = only_if.rv.as_deref().filter(|rv| *rv != stored_rv) {
            return Err(errors::conflict(self.info, key.name(), &explain("ResourceVersion", rv, &stored_rv)));
        }
        let mut tree = current.tree();
        if !has_finalizers(&tree) {
            return Ok(self.append(EventType::Deleted, tree));
        }
        if is_terminating(&tree) {
            return Ok(WriteOutcome { object: current, event: None });
        }
        let now = self.clock.timestamp(self.log.head().next());
        let metadata = tree.entry("metadata");
        metadata.set("deletionTimestamp", Node::from(now));
        metadata.set("deletionGracePeriodSeconds", Node::from(0));
        Ok(self.append(EventType::Modified, tree))
    }

    fn append(&mut self, event: EventType, mut tree: Node) -> WriteOutcome {
        let rv = self.log.head().next();
        tree.entry("metadata").set("resourceVersion", Node::from(rv.to_string()));
        let event = self.log.append(self.resource, event, Object::from_tree(self.info, tree));
        WriteOutcome { object: Arc::clone(&event.object), event: Some(event) }
    }

    fn find(&self, key: &StoreKey) -> Option<Arc<Object>> {
        self.log.get(self.resource, key, self.log.head()).map(Arc::clone)
    }

    fn current(&self, key: &StoreKey) -> Result<Arc<Object>, Status> {
        self.find(key).ok_or_else(|| errors::not_found(self.info, key.name()))
    }

    fn name_for(&mut self, tree: &Node) -> Result<String, Status> {
        let text = |field| tree.text_at(&["metadata", field]).unwrap_or_default();
        if !text("name").is_empty() {
            let name = text("name");
            let is_clean = !name.contains('/') && !name.contains('%') && name != "." && name != "..";
            let detail = "Invalid value: may not be a path";
            return is_clean
                .then(|| name.to_owned())
                .ok_or_else(|| errors::invalid(self.info, name, "metadata.name", detail));
        }
        if text("generateName").is_empty() {
            let detail = "Required value: name or generateName is required";
            return Err(errors::invalid(self.info, "", "metadata.name", detail));
        }
        Ok(format!("{}{}", text("generateName"), self.seed.suffix()))
    }

    fn check_identity(&self, current: &Object, tree: &Node) -> Result<(), Status> {
        let text = |field| tree.text_at(&["metadata", field]).unwrap_or_default();
        let name = current.key().name();
        if !text("name").is_empty() && text("name") != name {
            let message = format!(
                "the name of the object ({}) does not match the name on the URL ({name})",
                text("name")
            );
            return Err(Status::new(400, "BadRequest", message));
        }
        let uid = text("uid");
        if !uid.is_empty() && uid != current.uid() {
            let explanation = format!(
                "Precondition failed: UID in precondition: {uid}, UID in object meta: {}",
                current.uid()
            );
            return Err(errors::conflict(self.info, name, &explanation));
        }
        let rv = text("resourceVersion");
        if !rv.is_empty() && rv.parse() != Ok(current.rv()) {
            return Err(errors::modified_since(self.info, name));
        }
        Ok(())
    }
}

/// Copies the metadata fields that clients cannot change from the stored object `stored` into `tree`.
fn keep_server_fields(stored: &Node, tree: &mut Node) {
    const KEPT: [&str; 7] = [
        "name",
        "namespace",
        "uid",
        "generation",
        "creationTimestamp",
        "deletionTimestamp",
        "deletionGracePeriodSeconds",
    ];
    let metadata = tree.entry("metadata");
    for field in KEPT {
        match stored.at(&["metadata", field]) {
            Some(value) => metadata.set(field, value.clone()),
            None => drop(metadata.remove(field)),
        }
    }
}

fn is_terminating(tree: &Node) -> bool {
    tree.at(&["metadata", "deletionTimestamp"]).is_some()
}

fn has_finalizers(tree: &Node) -> bool {
    tree.at(&["metadata", "finalizers"]).is_some_and(|finalizers| !finalizers.elements().is_empty())
}
