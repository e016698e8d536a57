//! Pods with tokens that are bound to them.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde_json::json;
use weir_sim::{Node, Op, User};

use super::World;

impl World {
    /// Creates the pod and the service account `team-0/NAME`, which may read everything. Returns the pod's token.
    pub(crate) fn add_pod_with_token(&self, name: &str) -> String {
        self.add_pod_with_token_until(name, u32::MAX.into())
    }

    /// Like [`Self::add_pod_with_token`], with a token that expires at this Unix time. The simulator ignores that.
    pub(crate) fn add_pod_with_token_until(&self, name: &str, expiry: u64) -> String {
        let [account, pod] = ["serviceaccounts", "pods"].map(|resource| {
            let body = json!({"metadata": {"name": name}, "spec": {"nodeName": "node-0"}}).to_string();
            let body = Node::parse(body.as_bytes()).unwrap();
            let resource = self.sim.resource(resource).unwrap();
            let created = self.sim.apply(Op::Create { resource, namespace: Some("team-0".to_owned()), body });
            created.unwrap().object.uid().to_owned()
        });
        let claims = json!({"exp": expiry, "kubernetes.io": {
            "namespace": "team-0",
            "serviceaccount": {"name": name, "uid": account},
            "pod": {"name": name, "uid": pod},
        }});
        let token = format!("e30.{}.c2ln", URL_SAFE_NO_PAD.encode(claims.to_string()));
        let extra = [("authentication.kubernetes.io/pod-uid".to_owned(), vec![pod])].into();
        let user =
            User { uid: account, extra, ..User::admin(&format!("system:serviceaccount:team-0:{name}")) };
        self.sim.with_users(|users| users.set(&token, user));
        token
    }
}
