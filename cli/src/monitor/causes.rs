//! Says why requests were passed through, and what would let a mirror serve them.

use weir_proxy::PassCause;
use weir_proxy::passthrough::PassReason;

/// The most resources in a remedy: those that `weir status` names beside it.
const MAX_PRELOADS: usize = 5;

/// Both are whole sentences.
pub(super) struct Explanation {
    pub(super) cause: &'static str,
    /// `None` if passing is right, and nothing needs to change.
    pub(super) remedy: Option<String>,
}

/// `resources` are the labels of the passed reads, most frequent first.
pub(super) fn explain(reason: PassReason, cause: Option<PassCause>, resources: &[&str]) -> Explanation {
    cause.map_or_else(|| explain_reason(reason), |cause| explain_cause(cause, resources))
}

fn normal(cause: &'static str) -> Explanation {
    Explanation { cause, remedy: None }
}

fn avoidable(cause: &'static str, remedy: &str) -> Explanation {
    Explanation { cause, remedy: Some(remedy.to_owned()) }
}

/// The remedy that loads the mirrors of `resources` in `encoding`.
fn preload(resources: &[&str], encoding: &str) -> String {
    // The label `other` stands for resources whose names were not kept.
    let named = resources.iter().filter(|resource| **resource != "other").take(MAX_PRELOADS);
    let values: Vec<_> = named.map(|resource| format!("{resource}:{encoding}")).collect();
    if values.is_empty() {
        return format!("Add --preload RESOURCE:{encoding}, for the resource in the access log's path.");
    }
    format!("Add --preload {}.", values.join(","))
}

/// A reason without a more exact cause.
fn explain_reason(reason: PassReason) -> Explanation {
    match reason {
        PassReason::NotARead => normal("Writes, subresources and discovery always go to the apiserver."),
        PassReason::Upgrade => {
            normal("Upgrades, such as exec and port-forward, are tunneled to the apiserver.")
        }
        PassReason::NotMirrored => {
            avoidable("The resource had no mirror.", "Look for `not mirrored` in the log.")
        }
        PassReason::Lone => normal("A get or a single list starts no mirror."),
        PassReason::Loading => avoidable(
            "The mirror's objects were not available yet.",
            "If this lasts, read the log. --preload loads only the form that it names, and no Tables or metadata.",
        ),
        PassReason::Encoding => avoidable(
            "No mirror holds the objects in the requested form.",
            "Ask for whole objects in JSON or protobuf.",
        ),
        PassReason::Options => normal("The path or a value in the field selector is over 1 KiB."),
        PassReason::SaysMore => {
            avoidable("The apiserver's lists have a field that weir does not know.", "Upgrade weir.")
        }
        PassReason::Freshness => avoidable(
            "The mirror could not prove in time that it is fresh.",
            "Use --tick, or read at resourceVersion=0. If you have set --proof-limit, remove it.",
        ),
        PassReason::TooOld => normal("The resourceVersion is older than the mirror's window."),
        PassReason::NotReached => normal("The resourceVersion was ahead of the mirror."),
        PassReason::NotFound => normal("The object is not in the mirror. Only the apiserver says 404."),
        PassReason::NoPermit => {
            avoidable("The access review failed.", "Check the apiserver's load, and run `weir doctor`.")
        }
        PassReason::Audit => avoidable(
            "The read must be audited, and weir could not audit it.",
            "Look for the error of the audit sink in the log.",
        ),
    }
}

#[expect(clippy::too_many_lines, reason = "a table with one entry for each cause")]
fn explain_cause(cause: PassCause, resources: &[&str]) -> Explanation {
    use PassCause::{
        Absent, ConsistentGet, Denied, DirectRead, ExcludedByDefault, Forbidden, Impersonation,
        MemoryPressure, MissingShard, NeverMirrored, NoCredential, NoJsonMirror, NoListMemory,
        NoMetadataMirror, NoProtobufMirror, NoTableMirror, NotNamed, RefusedByNodes, ShortTimeout,
        SlowReview, StaleMirror, StartFailed, Table, TooLarge, UnknownParameter, Unsupported,
    };
    const MORE_MEMORY: &str = "`weir doctor` prints the memory or the number of shards that would fit.";
    match cause {
        NeverMirrored => normal("Events are never mirrored, since no mirror can serve them exactly."),
        ExcludedByDefault => avoidable(
            "Secrets and leases are not mirrored by default.",
            "Name the resource in --preload, if weir may hold all of its objects.",
        ),
        NotNamed => avoidable("The resource is not in --mirror.", "Add it to --mirror."),
        Unsupported => normal("This kind of resource cannot be mirrored; the log says why."),
        Absent => normal("The apiserver does not serve the resource."),
        StartFailed => avoidable("The mirror failed to start, and is retried.", "Read its error in the log."),
        Forbidden => avoidable(
            "weir's own identity may not read the resource.",
            "`weir doctor` prints the rule or the chart's value to add.",
        ),
        RefusedByNodes => avoidable(
            "The shard nodes refuse to mirror the resource.",
            "Give them the permission to list and watch it, and the proxies' --mirror and --preload.",
        ),
        NoJsonMirror => avoidable(
            "The resource had no mirror in JSON, and a get or a single list starts none.",
            &preload(resources, "json"),
        ),
        NoProtobufMirror => avoidable(
            "The resource had no mirror in protobuf, and a get or a single list starts none.",
            &preload(resources, "protobuf"),
        ),
        NoMetadataMirror => normal(
            "The resource had no mirror of metadata, and a get or a single list starts none. Nothing can be \
             done, since no flag loads metadata.",
        ),
        NoTableMirror => normal(
            "The resource had no mirror of Tables (kubectl get), and a get or a single list starts none. Nothing \
             can be done, since no flag loads Tables.",
        ),
        TooLarge => avoidable("The mirror does not fit in the memory limit.", MORE_MEMORY),
        MemoryPressure => avoidable("weir was at its memory limit.", MORE_MEMORY),
        MissingShard => avoidable("A shard had no node.", "Start or repair the nodes of that shard."),
        Table => avoidable("No mirror holds this kind of Table.", "With kubectl, use -o json."),
        UnknownParameter => normal("The query has a parameter that weir does not know."),
        ConsistentGet => avoidable(
            "A get without a resourceVersion is quicker at the apiserver.",
            "None is needed. A mirror serves gets with resourceVersion=0.",
        ),
        DirectRead => avoidable(
            "A small consistent list is quicker at the apiserver.",
            "None is needed. With --direct-reads 0, such lists wait for the mirror.",
        ),
        StaleMirror => avoidable("The mirror was stale.", "Read the error of its feed in the log."),
        NoCredential => avoidable(
            "The request has no token, and no client certificate that weir trusts.",
            "For client certificates, set --client-ca-file and --proxy-client-cert-file.",
        ),
        Impersonation => normal("The request impersonates a user, which the apiserver must authorize."),
        Denied => normal("The apiserver does not allow the client this read."),
        SlowReview => avoidable(
            "The access review was slow.",
            "Check the apiserver's load. `weir doctor` names webhooks that delay reviews.",
        ),
        ShortTimeout => avoidable(
            "The client's timeout left too little time for a proof.",
            "Give the client a timeout of 6 s or more, or read at resourceVersion=0.",
        ),
        NoListMemory => avoidable(
            "Other lists held the memory for large objects.",
            "Look for clients that read slowly, or give the proxy more memory.",
        ),
    }
}
