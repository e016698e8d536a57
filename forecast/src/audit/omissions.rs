//! Finds the requests that the audit policy probably omits.
//!
//! A log does not contain its policy. But nearly every cluster has certain requests, so a log without them is
//! incomplete, and a client whose logged reads no mirror serves may have others. The policy of EKS, which its users
//! cannot change, omits all requests for Events, kube-proxy's watches of Services, and kubelets' gets of nodes.

use super::event::VERBS;
use super::tally::{KUBELETS, Row, Tally};

/// A read that every node sends.
struct NodeRead {
    /// The end of the user's name.
    user: &'static str,
    verb: &'static str,
    resource: &'static str,
    description: &'static str,
}

const NODE_READS: [NodeRead; 2] = [
    NodeRead {
        user: ":kube-proxy",
        verb: "watch",
        resource: "services",
        description: "kube-proxy's watches of Services",
    },
    NodeRead { user: KUBELETS, verb: "get", resource: "nodes", description: "the kubelets' gets of nodes" },
];

/// The usual requests that a log lacks.
pub(super) struct Omissions {
    verbs: Vec<&'static str>,
    lacks_event_reads: bool,
    lacks_event_writes: bool,
    node_reads: Vec<&'static str>,
}

impl Omissions {
    pub(super) fn of(tally: &Tally) -> Self {
        let rows = || tally.rows().map(|(row, _)| row);
        let lacks = |read: &NodeRead| {
            let of_user = || rows().filter(|row| row.user.ends_with(read.user));
            of_user().next().is_some()
                && !of_user().any(|row| row.forecast.verb == read.verb && reads(row, read.resource))
        };
        Self {
            verbs: VERBS.into_iter().filter(|verb| !rows().any(|row| row.forecast.verb == *verb)).collect(),
            lacks_event_reads: !rows().any(Row::reads_events),
            lacks_event_writes: !tally.event_traffic.has_writes(),
            node_reads: NODE_READS.into_iter().filter(lacks).map(|read| read.description).collect(),
        }
    }

    /// Whether any workload may send reads that mirrors serve, and that the log lacks. Mirrors serve few gets.
    pub(super) fn may_hide_served_reads(&self) -> bool {
        self.lacks_event_reads || self.verbs.iter().any(|verb| *verb != "get")
    }

    pub(super) fn warnings(&self) -> Vec<String> {
        let of_verb = |verb| format!("The log has no {verb} requests. The audit policy may omit them.");
        let mut warnings: Vec<_> = self.verbs.iter().map(of_verb).collect();
        if self.lacks_event_reads {
            let lacking = if self.lacks_event_writes { "request for" } else { "read of" };
            warnings.push(format!(
                "The log has no {lacking} Events. The audit policy may omit them, as that of EKS does, so job \
                 runners may gain although the report does not show it. `weir advise --from-cluster` counts their reads."
            ));
        }
        warnings.extend(self.node_reads.iter().map(|reads| {
            format!("The log lacks {reads}. The audit policy may omit them, and the shares are then too low.")
        }));
        warnings
    }
}

fn reads(row: &Row, plural: &str) -> bool {
    row.forecast.resource.as_ref().is_some_and(|resource| &*resource.resource == plural)
}
