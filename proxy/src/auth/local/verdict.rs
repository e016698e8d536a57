//! Says whether local authorization is on, and why not, in words for an operator.

use crate::auth::chain::{Chain, Reason};
use crate::auth::local::InputState;

/// The remedy where the apiserver hides its authorizers.
const NAME_THEM: &str = "if the apiserver's authorizers begin with Node and RBAC, and no webhook precedes them, \
                         set --upstream-authorizers Node,RBAC";

/// The remedy where the apiserver has its authorizers in a file.
const TRUST_THE_FILE: &str = "if the file's authorizers begin with Node and RBAC, and no webhook will ever precede them, \
                              set --upstream-authorizers Node,RBAC and --trust-authorization-config";

const CONTRADICTED: (&str, Option<&str>) = (
    "/flagz shows that the apiserver's authorizers do not begin as --upstream-authorizers says",
    Some("set --upstream-authorizers auto"),
);

/// The state of local authorization at one moment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LocalVerdict {
    chain: Chain,
    /// The state of the RBAC resources together.
    rbac: InputState,
}

impl LocalVerdict {
    pub(in crate::auth) fn new(chain: Chain, rbac: InputState) -> Self {
        Self { chain, rbac }
    }

    /// Whether weir decides reads itself.
    pub fn is_on(self) -> bool {
        !self.chain.is_none() && self.rbac == InputState::Watched
    }

    /// Whether `--upstream-authorizers none` has turned it off.
    pub fn is_disabled(self) -> bool {
        self.chain == Chain::none(Reason::Flag)
    }

    /// Whether local authorization is off because a healthy apiserver does not show its authorizers, or has
    /// other ones.
    pub fn is_ruled_out_by_cluster(self) -> bool {
        self.chain.is_none()
            && matches!(self.chain.reason, Reason::Flagz | Reason::Unsupported | Reason::AuthorizationConfig)
    }

    /// False while weir is still reading the apiserver's flags or the RBAC objects.
    pub fn is_settled(self) -> bool {
        match self.chain.is_none() {
            true => self.chain.reason != Reason::Unread,
            false => self.rbac != InputState::Loading,
        }
    }

    /// The authorizers that weir may evaluate: `Node,RBAC`, `RBAC`, `Node` or `none`.
    pub fn authorizers(self) -> &'static str {
        self.chain.label()
    }

    /// Why it is on or off, as a clause in lower case.
    pub fn cause(self) -> &'static str {
        self.explain().0
    }

    /// How to turn it on, if it is off and there is a way.
    pub fn remedy(self) -> Option<&'static str> {
        self.explain().1
    }

    fn explain(self) -> (&'static str, Option<&'static str>) {
        if self.chain.is_none() {
            return explain_empty_chain(self.chain.reason);
        }
        match self.rbac {
            InputState::Unavailable => (
                "weir may not list and watch roles and their bindings, or there are too many to index",
                Some("grant the role weir:proxy, which `weir rbac` prints"),
            ),
            InputState::Loading => ("the roles and their bindings have not been loaded yet", None),
            _ if self.chain.reason == Reason::Flag => ("--upstream-authorizers names the authorizers", None),
            _ if self.chain.reason == Reason::TrustedConfig => (
                "--upstream-authorizers names the authorizers, and --trust-authorization-config vouches for the apiserver's file",
                None,
            ),
            _ if self.chain.reason == Reason::Contradicted => CONTRADICTED,
            _ => ("/flagz shows the apiserver's authorizers", None),
        }
    }
}

fn explain_empty_chain(reason: Reason) -> (&'static str, Option<&'static str>) {
    match reason {
        Reason::Flag | Reason::TrustedConfig => ("--upstream-authorizers is none", None),
        Reason::Flagz => ("the apiserver's authorizers begin with neither Node nor RBAC", None),
        Reason::Contradicted => CONTRADICTED,
        Reason::Unread => (
            "an apiserver has not responded to /flagz",
            Some("make every instance reachable, or remove it from --upstream"),
        ),
        Reason::Forbidden => (
            "weir may not get /flagz",
            Some("grant the role weir:local-authorization, which `weir rbac --local-authorization` prints"),
        ),
        Reason::Unsupported => {
            ("the apiserver does not serve /flagz, which is on by default since 1.36", Some(NAME_THEM))
        }
        Reason::AuthorizationConfig => {
            ("the apiserver has --authorization-config, which weir cannot read", Some(TRUST_THE_FILE))
        }
        Reason::UntrustedConfig => (
            "the apiserver has --authorization-config, so --upstream-authorizers counts only with --trust-authorization-config",
            Some(TRUST_THE_FILE),
        ),
        Reason::InstancesDiffer => (
            "the apiservers have different authorizers",
            Some("give all apiservers the same --authorization-mode"),
        ),
        Reason::Http1 => (
            "the connection to the apiserver uses HTTP/1.1",
            Some("enable HTTP/2 in the gateway, or name the apiservers with --upstream"),
        ),
        Reason::CrossCheck => (
            "the apiserver denied a read that weir had allowed",
            Some("correct --upstream-authorizers, and restart weir"),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::chain::UpstreamAuthorizers;

    #[test]
    fn a_sound_chain_is_on_only_while_the_rbac_objects_are_watched() {
        let chain = Chain::configured(UpstreamAuthorizers::NodeRbac);
        let verdicts = [InputState::Loading, InputState::Watched, InputState::Unavailable]
            .map(|rbac| LocalVerdict::new(chain, rbac));
        assert_eq!(verdicts.map(LocalVerdict::is_on), [false, true, false]);
        assert_eq!(verdicts.map(LocalVerdict::is_settled), [false, true, true]);
        assert_eq!(verdicts.map(|verdict| verdict.remedy().is_some()), [false, false, true]);
    }

    #[test]
    fn named_authorizers_beside_a_file_name_the_flag_that_decides() {
        let named = Chain::configured(UpstreamAuthorizers::NodeRbac);
        for is_trusted in [false, true] {
            let chain = named.limit_to(Chain::none(Reason::AuthorizationConfig), is_trusted);
            let verdict = LocalVerdict::new(chain, InputState::Watched);
            assert_eq!((verdict.is_on(), verdict.remedy().is_none()), (is_trusted, is_trusted));
            assert!(verdict.cause().contains("--trust-authorization-config"), "{verdict:?}");
            assert!(verdict.is_settled() && !verdict.is_ruled_out_by_cluster(), "{verdict:?}");
        }
    }

    #[test]
    fn an_empty_chain_is_off_and_is_settled_once_flagz_has_responded() {
        let verdicts = [Reason::Unread, Reason::Forbidden, Reason::Flag]
            .map(|reason| LocalVerdict::new(Chain::none(reason), InputState::Watched));
        assert_eq!(verdicts.map(LocalVerdict::is_on), [false; 3]);
        assert_eq!(verdicts.map(LocalVerdict::is_settled), [false, true, true]);
        assert_eq!(verdicts.map(LocalVerdict::is_disabled), [false, false, true]);
        assert_eq!(verdicts.map(LocalVerdict::is_ruled_out_by_cluster), [false; 3]);
        assert!(
            LocalVerdict::new(Chain::none(Reason::Unsupported), InputState::Watched)
                .is_ruled_out_by_cluster()
        );
    }
}
