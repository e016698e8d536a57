//! Tells until when the local authorizer would have allowed a read, after an outage has stopped its inputs.

use tokio::time::Instant;

use super::rbac::RbacKind;
use super::{Basis, Input, LocalAuthorizer, Pods, Revoked, is_privileged, node};
use crate::auth::identity::{Authentication, Identity};
use crate::auth::review::attributes::Attributes;

impl LocalAuthorizer {
    /// When the inputs that allow a read were last current. Its caller has had an allow at `allowed_at`.
    pub(in crate::auth) fn allowed_until(
        &self,
        user: &Identity,
        read: &Attributes,
        allowed_at: Instant,
    ) -> Option<Instant> {
        let chain = *self.last_chain.lock();
        if chain.is_none() || user.has_unknown_extra() {
            return None;
        }
        let by_node = node::name(user).filter(|_| chain.has_node).and_then(|node| self.by_node(node, read));
        let (by_rbac, rbac_at) = {
            let inputs = self.inputs.read();
            let times = RbacKind::ALL.map(|kind| inputs.freshness(Input::Rbac(kind)).current_at());
            (chain.has_rbac && inputs.rbac.allows(user, read).is_some(), times.into_iter().min().flatten())
        };
        if is_privileged(user) || by_rbac || by_node == Some(Basis::BuiltIn) {
            return rbac_at;
        }
        by_node.and_then(|_| rbac_at.min(self.pods_followed_until(allowed_at)))
    }

    /// Until when weir would have seen the end of a token that had an allow at `allowed_at`.
    pub(in crate::auth) fn bound_until(
        &self,
        known: &Authentication,
        allowed_at: Instant,
    ) -> Option<Instant> {
        let token = known.bound.as_ref()?;
        let account_at = {
            let inputs = self.inputs.read();
            inputs
                .freshness(Input::ServiceAccounts)
                .current_at()
                .filter(|_| inputs.upholds(token, known.sent_at))
        };
        account_at.min(self.pods_followed_until(allowed_at)).min(Some(token.expires_at))
    }

    /// `None` unless weir has seen every removal of a pod from `since` on.
    fn pods_followed_until(&self, since: Instant) -> Option<Instant> {
        let has_gap = self.revocations().follows(&Revoked::UnseenPods, since);
        self.pods.read().current_at().filter(|_| !has_gap)
    }
}

impl Pods {
    /// Takes the index, and remembers when it was last current.
    pub(in crate::auth) fn withdraw(&mut self) -> Self {
        let empty = Self { was_current_at: self.current_at(), ..Self::default() };
        std::mem::replace(self, empty)
    }

    fn current_at(&self) -> Option<Instant> {
        self.freshness.current_at().max(self.was_current_at)
    }
}
