//! Reads one object consistently from a busy mirror.

use std::sync::Arc;

use weir_core::{Object, ObjectKey};

use super::get::read;
use crate::freshness::driver::prove_promptly;
use crate::mirror::Mirror;
use crate::pass::Pass;

impl Mirror {
    /// Returns the object in a state that includes every write completed before this call. The caller sets
    /// the timeout.
    pub async fn get_proved(&self, key: &ObjectKey) -> Result<Arc<Object>, Pass> {
        let epoch = self.epoch().ok_or(Pass::Loading)?;
        // An object that the mirror lacks is not worth the wait.
        read(&epoch, key, epoch.newest().ok_or(Pass::Loading)?).await?;
        read(&epoch, key, prove_promptly(self, &epoch).await.ok_or(Pass::NotReached)?).await
    }
}
