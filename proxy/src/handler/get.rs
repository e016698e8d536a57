//! Serves gets from a mirror. A miss is always passed through: the object may have just been created, and a
//! false 404 makes controllers delete live objects.

use std::sync::Arc;

use weir_core::options::{Freshness, GetIntent};
use weir_core::{Object, ObjectKey, ResourceVersion};

use crate::mirror::Mirror;
use crate::mirror::epoch::Epoch;
use crate::pass::Pass;

/// Returns the object, or the reason to pass the request through.
pub async fn get(mirror: &Mirror, key: &ObjectKey, intent: GetIntent) -> Result<Arc<Object>, Pass> {
    let epoch = mirror.epoch().ok_or(Pass::Loading)?;
    let newest = epoch.wait_for_newest(ResourceVersion::ZERO).await.ok_or(Pass::Loading)?;
    match intent {
        GetIntent::Refused => return Err(Pass::NotARead),
        GetIntent::Point(Freshness::Consistent) => return Err(Pass::Freshness),
        GetIntent::Point(Freshness::NotOlderThan(wanted)) if wanted > newest => {
            return Err(Pass::NotReached);
        }
        GetIntent::Point(Freshness::NotOlderThan(_) | Freshness::Any) => {}
    }
    read(&epoch, key, newest).await
}

pub(super) async fn read(epoch: &Epoch, key: &ObjectKey, at: ResourceVersion) -> Result<Arc<Object>, Pass> {
    epoch.shards.get(key, at).await.ok().flatten().ok_or(Pass::NotFound)
}
