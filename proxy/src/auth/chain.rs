//! The start of upstream's authorizer chain, which determines whether a local allow is sound.
//!
//! The first authorizer that allows or denies decides, and Node and RBAC never deny. So their allow is final
//! unless another authorizer precedes them.

use std::collections::HashMap;
use std::fmt;
use std::str::FromStr;

use serde::Deserialize;

/// How weir learns which authorizers upstream's chain begins with.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum UpstreamAuthorizers {
    /// From `/flagz` of every instance.
    #[default]
    Auto,
    /// Not at all: every decision is an access review.
    None,
    /// The operator states that no authorizer which can deny precedes RBAC.
    Rbac,
    /// The operator states that the chain begins with Node and RBAC.
    NodeRbac,
}

/// The error for an unknown name of [`UpstreamAuthorizers`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected auto, none, RBAC or Node,RBAC")]
pub struct InvalidUpstreamAuthorizers;

/// The authorizers that weir may evaluate, and why.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Chain {
    pub(super) has_node: bool,
    pub(super) has_rbac: bool,
    pub(super) reason: Reason,
}

/// The reason for a [`Chain`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Reason {
    /// `--upstream-authorizers` names it.
    Flag,
    /// `authorization-mode` in `/flagz` shows it.
    Flagz,
    /// `/flagz` shows that the chain does not begin with all that `--upstream-authorizers` names.
    Contradicted,
    /// An instance has not responded to `/flagz` yet.
    Unread,
    /// weir may not get `/flagz`.
    Forbidden,
    /// An instance has no `/flagz` in the expected format.
    Unsupported,
    /// The chain is in a file, which may change at any time.
    AuthorizationConfig,
    /// `--upstream-authorizers` names it, but an instance has its chain in a file, for which the operator has not vouched.
    UntrustedConfig,
    /// `--upstream-authorizers` names it, and `--trust-authorization-config` vouches for an instance's file.
    TrustedConfig,
    /// The instances have different chains.
    InstancesDiffer,
    /// Upstream speaks HTTP/1.1, so a probe says nothing about the connection of a watch.
    Http1,
    /// Upstream has denied a read that weir allowed.
    CrossCheck,
}

#[derive(Deserialize)]
struct Flagz {
    kind: String,
    flags: HashMap<String, String>,
}

impl FromStr for UpstreamAuthorizers {
    type Err = InvalidUpstreamAuthorizers;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text {
            "auto" => Ok(Self::Auto),
            "none" => Ok(Self::None),
            "RBAC" => Ok(Self::Rbac),
            "Node,RBAC" => Ok(Self::NodeRbac),
            _ => Err(InvalidUpstreamAuthorizers),
        }
    }
}

impl fmt::Display for UpstreamAuthorizers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Auto => "auto",
            Self::None => "none",
            Self::Rbac => "RBAC",
            Self::NodeRbac => "Node,RBAC",
        })
    }
}

impl Chain {
    /// The chain that lets weir evaluate nothing.
    pub(super) fn none(reason: Reason) -> Self {
        Self { has_node: false, has_rbac: false, reason }
    }

    /// The chain before upstream has been asked.
    pub(super) fn configured(authorizers: UpstreamAuthorizers) -> Self {
        match authorizers {
            UpstreamAuthorizers::Auto => Self::none(Reason::Unread),
            UpstreamAuthorizers::None => Self::none(Reason::Flag),
            UpstreamAuthorizers::Rbac => Self { has_node: false, has_rbac: true, reason: Reason::Flag },
            UpstreamAuthorizers::NodeRbac => Self { has_node: true, has_rbac: true, reason: Reason::Flag },
        }
    }

    /// The leading run of Node and RBAC in one instance's `/flagz`.
    pub(super) fn of_flagz(body: &[u8]) -> Self {
        let flagz = serde_json::from_slice::<Flagz>(body).ok().filter(|flagz| flagz.kind == "Flagz");
        let flag = |name: &str| flagz.as_ref()?.flags.get(name).map(String::as_str);
        let modes = flag("authorization-mode").and_then(|modes| modes.strip_prefix('[')?.strip_suffix(']'));
        match (flag("authorization-config"), modes) {
            (Some(""), Some(modes)) => {
                let leading: Vec<_> =
                    modes.split(',').take_while(|mode| ["Node", "RBAC"].contains(mode)).collect();
                Self {
                    has_node: leading.contains(&"Node"),
                    has_rbac: leading.contains(&"RBAC"),
                    reason: Reason::Flagz,
                }
            }
            (Some(""), None) | (None, _) => Self::none(Reason::Unsupported),
            (Some(_), _) => Self::none(Reason::AuthorizationConfig),
        }
    }

    /// The chain of two instances together.
    pub(super) fn agree(self, other: Self) -> Self {
        match [self, other].into_iter().find(|chain| chain.reason != Reason::Flagz) {
            Some(failed) => failed,
            None if self == other => self,
            None => Self::none(Reason::InstancesDiffer),
        }
    }

    /// The part of a named chain that an instance's `/flagz` does not contradict. A file may hold any chain, so it leaves
    /// nothing unless the operator trusts it.
    pub(super) fn limit_to(self, shown: Self, trusts_config: bool) -> Self {
        if shown.reason == Reason::AuthorizationConfig {
            return match (trusts_config, self.reason) {
                (false, _) => Self::none(Reason::UntrustedConfig),
                (true, Reason::Flag) => Self { reason: Reason::TrustedConfig, ..self },
                (true, _) => self,
            };
        }
        let limited = Self {
            has_node: self.has_node && shown.has_node,
            has_rbac: self.has_rbac && shown.has_rbac,
            ..self
        };
        if shown.reason != Reason::Flagz || limited == self {
            return self;
        }
        Self { reason: Reason::Contradicted, ..limited }
    }

    /// Whether weir may evaluate nothing.
    pub(super) fn is_none(self) -> bool {
        !self.has_node && !self.has_rbac
    }

    /// The authorizers, for logs and metrics.
    pub(super) fn label(self) -> &'static str {
        match (self.has_node, self.has_rbac) {
            (true, true) => "Node,RBAC",
            (true, false) => "Node",
            (false, true) => "RBAC",
            (false, false) => "none",
        }
    }
}

impl Reason {
    /// The reason, for logs and metrics.
    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Flag => "flag",
            Self::Flagz => "flagz",
            Self::Contradicted => "flagz_contradicts_flag",
            Self::Unread => "flagz_unread",
            Self::Forbidden => "flagz_forbidden",
            Self::Unsupported => "flagz_unsupported",
            Self::AuthorizationConfig => "authorization_config",
            Self::UntrustedConfig => "authorization_config_untrusted",
            Self::TrustedConfig => "authorization_config_trusted",
            Self::InstancesDiffer => "instances_differ",
            Self::Http1 => "http1",
            Self::CrossCheck => "cross_check",
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn chain(modes: &str, config: &str) -> Chain {
        let flags = json!({"authorization-mode": modes, "authorization-config": config});
        Chain::of_flagz(json!({"kind": "Flagz", "flags": flags}).to_string().as_bytes())
    }

    #[test]
    fn only_the_leading_run_of_node_and_rbac_counts() {
        for (modes, expected) in [
            ("[Node,RBAC]", "Node,RBAC"),
            ("[RBAC,Node,Webhook]", "Node,RBAC"),
            ("[RBAC,Webhook,Node]", "RBAC"),
            ("[Node,Webhook,RBAC]", "Node"),
            ("[Webhook,Node,RBAC]", "none"),
            ("[AlwaysAllow]", "none"),
            ("[]", "none"),
        ] {
            assert_eq!(chain(modes, "").label(), expected, "{modes}");
        }
    }

    #[test]
    fn a_configuration_file_or_an_unexpected_response_means_none() {
        assert_eq!(chain("[RBAC]", "/etc/authorization.yaml"), Chain::none(Reason::AuthorizationConfig));
        assert_eq!(chain("CLASSIFIED", ""), Chain::none(Reason::Unsupported));
        for body in [
            "authorization-mode=[RBAC]",
            r#"{"kind":"Flagz","flags":{"authorization-mode":"[RBAC]"}}"#,
            r#"{"kind":"Other","flags":{"authorization-mode":"[RBAC]","authorization-config":""}}"#,
        ] {
            assert_eq!(Chain::of_flagz(body.as_bytes()), Chain::none(Reason::Unsupported), "{body}");
        }
    }

    #[test]
    fn named_authorizers_count_unless_flagz_contradicts_them() {
        let named = Chain::configured(UpstreamAuthorizers::NodeRbac);
        for (shown, label, reason) in [
            (chain("[Node,RBAC,Webhook]", ""), "Node,RBAC", Reason::Flag),
            (chain("[]", "/etc/authorization.yaml"), "none", Reason::UntrustedConfig),
            (Chain::none(Reason::Unsupported), "Node,RBAC", Reason::Flag),
            (chain("[Node,Webhook,RBAC]", ""), "Node", Reason::Contradicted),
            (chain("[Webhook,Node,RBAC]", ""), "none", Reason::Contradicted),
        ] {
            let limited = named.limit_to(shown, false).limit_to(chain("[Node,RBAC]", ""), false);
            assert_eq!((limited.label(), limited.reason), (label, reason), "{shown:?}");
        }
        let rbac = Chain::configured(UpstreamAuthorizers::Rbac);
        assert_eq!(rbac.limit_to(chain("[Node,RBAC]", ""), false), rbac);
    }

    #[test]
    fn a_trusted_file_does_not_outweigh_the_flags_of_another_instance() {
        let named = Chain::configured(UpstreamAuthorizers::NodeRbac);
        let file = chain("[]", "/etc/authorization.yaml");
        for (other, label, reason) in [
            (chain("[Node,RBAC]", ""), "Node,RBAC", Reason::TrustedConfig),
            (chain("[Node,Webhook,RBAC]", ""), "Node", Reason::Contradicted),
        ] {
            for [first, second] in [[file, other], [other, file]] {
                let limited = named.limit_to(first, true).limit_to(second, true);
                assert_eq!((limited.label(), limited.reason), (label, reason), "{first:?}");
            }
        }
    }

    #[test]
    fn all_instances_must_agree() {
        let rbac = chain("[RBAC]", "");
        assert_eq!(rbac.agree(chain("[RBAC,Webhook]", "")), rbac);
        assert_eq!(rbac.agree(chain("[Node,RBAC]", "")), Chain::none(Reason::InstancesDiffer));
        assert_eq!(rbac.agree(Chain::none(Reason::Unread)), Chain::none(Reason::Unread));
    }
}
