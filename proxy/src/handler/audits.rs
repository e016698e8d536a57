//! Prepares the audit of an authorized read, or decides that only upstream can audit it.

use std::time::SystemTime;

use super::{Proxy, RequestContext};
use crate::audit::context::AuditContext;
use crate::auth::Permit;
use crate::pass::Pass;

impl Proxy {
    /// The context for a read's events, if it gets any. Fails if the read has to be passed through.
    pub(super) async fn audit_context(
        &self,
        context: RequestContext<'_>,
        permit: &Permit,
    ) -> Result<Option<AuditContext>, Pass> {
        let RequestContext { parts, request, received, .. } = context;
        let policy = self.audit.policy();
        if !policy.covers(&request.resource) {
            return Ok(None);
        }
        let user = self.authorizer.user_of(permit, self.options.review_wait).await.ok_or(Pass::Audit)?;
        if policy.leaves_out(&request.resource, &user) {
            return Ok(None);
        }
        if !self.audit.is_up() {
            return Err(Pass::Audit);
        }
        let received = SystemTime::now().checked_sub(received.elapsed()).unwrap_or(SystemTime::UNIX_EPOCH);
        Ok(Some(AuditContext::new(&self.audit, parts, request, user, permit.reason().as_deref(), received)))
    }
}
