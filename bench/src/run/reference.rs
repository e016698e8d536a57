//! Chooses the *reference*: the server whose list of the generator's objects becomes the expected state.
//!
//! An endpoint that is its own reference can lack objects, or keep old versions, without notice. So the reference is the
//! target of the writes if they are redirected, and otherwise the other side of a comparison if that is the same cluster.
//!
//! Two sides are one cluster if they have an object with the same uid. Copies of one etcd snapshot share uids too, so
//! when the lists disagree, a write to one side and a read from the other decide.

use std::collections::BTreeSet;

use http::StatusCode;
use memchr::memmem;
use serde_json::json;
use weir_core::ResourceVersion;

use super::{Endpoint, RunError};
use crate::check::ExpectedState;
use crate::client::{ApiRequest, LoadClient};
use crate::collection::{NUMBER_ANNOTATION, OWN_OBJECTS, ResourceKind};
use crate::decode::DecodedObject;
use crate::resources::Resource;
use crate::writer::{Reference, Writer};

/// The objects of a collection that have the generator's label, as one server has listed them.
pub(crate) struct OwnObjects {
    pub(crate) objects: Vec<DecodedObject>,
    rv: ResourceVersion,
    kind: ResourceKind,
    /// The resource, if the objects are only named like those of `kind`.
    resource: Option<Resource>,
    reference: Reference,
}

impl Endpoint {
    /// A writer of the generator's own objects. Fails if there are none.
    pub async fn writer(&self, kind: ResourceKind) -> Result<Writer, RunError> {
        let writer = self.writer_of(self.list_own(kind, None).await?);
        if writer.with_expected(ExpectedState::is_empty) { Err(RunError::Empty(kind)) } else { Ok(writer) }
    }

    /// Makes a list the expected state, and counts its objects for the report.
    pub(crate) fn writer_of(&self, own: OwnObjects) -> Writer {
        let OwnObjects { objects, rv, kind, resource, reference } = own;
        let expected = ExpectedState::new(kind, rv, objects);
        if resource.is_none() {
            self.target.meter.record_objects(kind.plural(), expected.len());
        }
        if !expected.is_empty() {
            self.target.meter.subject.lock().reference = Some(reference.name.clone());
        }
        Writer::new(self.writing_client(), reference, expected, resource)
    }

    /// Lists the generator's objects at the reference.
    pub(crate) async fn list_own(
        &self,
        kind: ResourceKind,
        resource: Option<Resource>,
    ) -> Result<OwnObjects, RunError> {
        let name = self.writes.as_ref().map_or(&self.name, |writes| &writes.name).clone();
        let own = Box::pin(list(Reference { name, client: self.writing_client() }, kind, resource)).await?;
        let Some(other) = self.other_side.as_ref().filter(|_| self.writes.is_none()) else { return Ok(own) };
        let reference = Reference { name: other.name.clone(), client: other.client() };
        let theirs = Box::pin(list(reference.clone(), kind, resource)).await?;
        // An endpoint that has lost everything shares nothing.
        let lost = theirs.named().next().filter(|_| own.objects.is_empty());
        let Some(DecodedObject { key, .. }) = own.shared_with(&theirs).or(lost) else { return Ok(own) };
        if own.objects == theirs.objects {
            // The other side has confirmed the objects. If it is a copy, its revisions mean nothing here.
            let client = own.reference.client.clone();
            return Ok(OwnObjects { reference: Reference { name: reference.name, client }, ..own });
        }
        let path = resource.map_or_else(|| kind.object(key), |resource| resource.object(key));
        if Box::pin(is_one_cluster(&own.reference.client, &reference.client, &path)).await {
            return Box::pin(list(reference, kind, resource)).await;
        }
        Ok(own)
    }
}

impl OwnObjects {
    /// The objects that also have a name of the generator.
    fn named(&self) -> impl Iterator<Item = &DecodedObject> {
        self.objects.iter().filter(|object| self.kind.is_own(&object.key))
    }

    /// An object that is in both lists with the same uid.
    fn shared_with(&self, other: &Self) -> Option<&DecodedObject> {
        let theirs: BTreeSet<_> = other.objects.iter().map(|object| (&object.key, &object.uid)).collect();
        self.named().find(|object| theirs.contains(&(&object.key, &object.uid)))
    }
}

async fn list(
    reference: Reference,
    kind: ResourceKind,
    resource: Option<Resource>,
) -> Result<OwnObjects, RunError> {
    let collection = resource.map_or_else(|| kind.collection(""), |resource| resource.collection(""));
    let request = ApiRequest::get(format!("{collection}?{OWN_OBJECTS}"));
    let body = reference.client.fetch(&request).await;
    let body = body.map_err(|source| RunError::Request { what: "list the existing objects", source })?;
    match DecodedObject::parse_list(&body) {
        Ok((rv, objects)) => Ok(OwnObjects { objects, rv, kind, resource, reference }),
        Err(source) => Err(RunError::Unreadable { endpoint: reference.name, what: request.path, source }),
    }
}

/// False only if `writer` cannot find the object at `path`, or `reader` is known not to see its write.
async fn is_one_cluster(writer: &LoadClient, reader: &LoadClient, path: &str) -> bool {
    let mark = rand::random::<u128>().to_string();
    let patch = json!({"metadata": {"annotations": {NUMBER_ANNOTATION: mark}}});
    if let Err(error) = writer.fetch(&ApiRequest::patch(path, patch.to_string())).await {
        return error.status() != Some(StatusCode::NOT_FOUND);
    }
    let object = reader.fetch(&ApiRequest::get(path)).await.ok();
    object.is_none_or(|object| memmem::find(&object, mark.as_bytes()).is_some())
}
