//! Serves gets from a mirror. A miss is always passed through: the object may have just been created, and a
//! false 404 makes controllers delete live objects.

use std::sync::Arc;

use weir_core::options::{Freshness, GetIntent};
use weir_core::{Object, ObjectKey, ResourceVersion};

use crate::freshness::driver::prove_promptly;
use crate::mirror::Mirror;
use crate::mirror::epoch::Epoch;
use crate::pass::Pass;

/// Returns the object, or the reason to pass the request through. A consistent get waits for a proof; the caller sets the
/// timeout.
pub async fn get(mirror: &Mirror, key: &ObjectKey, intent: GetIntent) -> Result<Arc<Object>, Pass> {
    let epoch = mirror.epoch().ok_or(Pass::Loading)?;
    if intent == GetIntent::Point(Freshness::Consistent) {
        // An object that the mirror lacks is not worth the wait.
        read(&epoch, key, epoch.newest().ok_or(Pass::Loading)?).await?;
        let proved = Box::pin(prove_promptly(mirror, &epoch)).await.ok_or(Pass::NotReached)?;
        return read(&epoch, key, proved).await;
    }
    let newest = epoch.wait_for_newest(ResourceVersion::ZERO).await.ok_or(Pass::Loading)?;
    match intent {
        GetIntent::Refused => Err(Pass::NotARead),
        GetIntent::Point(Freshness::NotOlderThan(wanted)) if wanted > newest => Err(Pass::NotReached),
        GetIntent::Point(_) => read(&epoch, key, newest).await,
    }
}

async fn read(epoch: &Epoch, key: &ObjectKey, at: ResourceVersion) -> Result<Arc<Object>, Pass> {
    epoch.shards.get(key, at).await.ok().flatten().ok_or(Pass::NotFound)
}
