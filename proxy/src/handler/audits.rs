//! Prepares the audit of an authorized read, or decides that only upstream can audit it.

use std::sync::Arc;
use std::time::SystemTime;

use super::verdict::Admission;
use super::{Proxy, RequestContext};
use crate::audit::Rule;
use crate::audit::context::AuditContext;
use crate::auth::{Permit, PermitUser};
use crate::flow_control::fallback::ListSize;

impl Proxy {
    /// The context for a read's events, if it gets any. Fails with the admission of a read that has to be passed through.
    pub(super) async fn audit_context(
        &self,
        context: RequestContext<'_>,
        permit: &Permit,
    ) -> Result<Option<AuditContext>, Admission> {
        let RequestContext { parts, request, received, .. } = context;
        let Some(rule) = self.audit.rule(&request.resource) else { return Ok(None) };
        let passed = || match rule {
            Rule::Named => Admission::Free,
            Rule::DefaultSecrets | Rule::DefaultOthers => Admission::Limited(ListSize::guess(request)),
        };
        if rule != Rule::DefaultOthers && !self.audit.is_up() {
            return Err(passed());
        }
        let user = match rule {
            Rule::Named => Box::pin(self.authorizer.identity(permit))
                .await
                .map_or(PermitUser::Refused(None), PermitUser::Known),
            Rule::DefaultSecrets | Rule::DefaultOthers => self.authorizer.user_of(permit).await,
        };
        let with_user = |user| {
            let received =
                SystemTime::now().checked_sub(received.elapsed()).unwrap_or(SystemTime::UNIX_EPOCH);
            AuditContext::new(&self.audit, rule, parts, request, user, permit.reason().as_deref(), received)
        };
        match user {
            PermitUser::Known(user) => Ok((!rule.leaves_out(&user)).then(|| with_user(user))),
            PermitUser::Refused(lookup) if rule != Rule::DefaultOthers => {
                if let Some(lookup) = lookup {
                    self.audit.look_up(*lookup);
                }
                Err(passed())
            }
            PermitUser::Refused(None) => Ok(Some(with_user(Arc::default()))),
            PermitUser::Unknown(lookup) | PermitUser::Refused(Some(lookup)) => {
                Ok(Some(with_user(Arc::default()).with_lookup(lookup)))
            }
        }
    }
}
