//! Says why requests were passed through, and what would let a mirror serve them.

use weir_proxy::{Pass, Refusal};

use super::remedies::Remedies;

const MORE_MEMORY: &str = "`weir doctor` prints the memory or the number of shards that would fit.";

/// Both are whole sentences.
pub(super) struct Explanation {
    pub(super) cause: &'static str,
    /// `None` if passing is right, and nothing needs to change.
    pub(super) remedy: Option<String>,
}

fn normal(cause: &'static str) -> Explanation {
    Explanation { cause, remedy: None }
}

fn avoidable(cause: &'static str, remedy: &str) -> Explanation {
    Explanation { cause, remedy: Some(remedy.to_owned()) }
}

#[expect(clippy::too_many_lines, reason = "a table with one entry for each cause")]
pub(super) fn explain(pass: Pass, remedies: &Remedies<'_>) -> Explanation {
    match pass {
        Pass::NotARead => normal("Writes, subresources and discovery always go to the apiserver."),
        Pass::Upgrade => normal("Upgrades, such as exec and port-forward, are tunneled to the apiserver."),
        Pass::NotMirrored => avoidable("The resource had no mirror.", "Look for `not mirrored` in the log."),
        Pass::NeverMirrored => {
            normal("Gets of Events, and their reads with a shard selector, are always passed.")
        }
        Pass::ExcludedByDefault => Explanation {
            cause: "Secrets and leases are not mirrored by default.",
            remedy: remedies
                .if_repeated("Name the resource in --preload, if weir may hold all of its objects."),
        },
        Pass::NotNamed => avoidable("The resource is not in --mirror.", &remedies.mirror()),
        Pass::MemoryPressure => avoidable("weir was at its memory limit.", MORE_MEMORY),
        Pass::NoJsonMirror => Explanation {
            cause: "The resource had no mirror in JSON, and a get or a single list starts none.",
            remedy: remedies.preload("json"),
        },
        Pass::NoProtobufMirror => Explanation {
            cause: "The resource had no mirror in protobuf, and a get or a single list starts none.",
            remedy: remedies.preload("protobuf"),
        },
        Pass::NoMetadataMirror => normal(
            "The resource had no mirror of metadata, and a get or a single list starts none. Nothing can be \
             done, since no flag loads metadata.",
        ),
        Pass::NoTableMirror => normal(
            "The resource had no mirror of Tables (kubectl get), and a get or a single list starts none. Nothing \
             can be done, since no flag loads Tables.",
        ),
        Pass::Loading => avoidable(
            "The mirror's objects were not available yet.",
            "If this lasts, read the log. --preload loads only the form that it names, and no Tables or metadata.",
        ),
        Pass::MissingShard => avoidable("A shard had no node.", "Start or repair the nodes of that shard."),
        Pass::NoListMemory => avoidable(
            "Other lists held the memory for large objects.",
            "Look for clients that read slowly, or give the proxy more memory.",
        ),
        Pass::Encoding => avoidable(
            "No mirror holds the objects in the requested form.",
            "Ask for whole objects in JSON or protobuf.",
        ),
        Pass::Table => avoidable("No mirror holds this kind of Table.", "With kubectl, use -o json."),
        Pass::Options => normal("The path or a value in the field selector is over 1 KiB."),
        Pass::Invalid => avoidable(
            "The read had an invalid option, selector or continue token.",
            "Fix the request, or upgrade weir if the request succeeds.",
        ),
        Pass::TooManySelectors => {
            normal("The watches of Events have more different selectors than weir serves.")
        }
        Pass::UnknownParameter => normal("The query has a parameter that weir does not know."),
        Pass::UnknownListField => {
            avoidable("The apiserver's lists have a field that weir does not know.", "Upgrade weir.")
        }
        Pass::Freshness => {
            avoidable("The mirror could not prove in time that it is fresh.", &remedies.freshness())
        }
        Pass::ConsistentGet => avoidable(
            "A get without a resourceVersion is quicker at the apiserver.",
            "None is needed. A mirror serves gets with resourceVersion=0.",
        ),
        Pass::DirectRead => avoidable(
            "A small consistent list is quicker at the apiserver.",
            "None is needed. With --direct-reads 0, such lists wait for the mirror.",
        ),
        Pass::StaleMirror => avoidable("The mirror was stale.", "Read the error of its feed in the log."),
        Pass::ShortTimeout => avoidable(
            "The client's timeout left too little time for a proof.",
            "Give the client a timeout of 6 s or more, or read at resourceVersion=0.",
        ),
        Pass::TooOld => normal("The resourceVersion is older than the mirror's window."),
        Pass::NotReached => normal("The resourceVersion was ahead of the mirror."),
        Pass::NotFound => normal("The object is not in the mirror. Only the apiserver says 404."),
        Pass::NoPermit => {
            avoidable("The access review failed.", "Check the apiserver's load, and run `weir doctor`.")
        }
        Pass::NoCredential => avoidable(
            "The request has no token, and no client certificate that weir trusts.",
            "For client certificates, set --client-ca-file and --proxy-client-cert-file.",
        ),
        Pass::Impersonation => normal("The request impersonates a user, which the apiserver must authorize."),
        Pass::Denied => normal("The apiserver does not allow the client this read."),
        Pass::SlowReview => avoidable(
            "The access review was slow.",
            "Check the apiserver's load. `weir doctor` names webhooks that delay reviews.",
        ),
        Pass::OldAllow => avoidable(
            "The apiserver was unreachable, and the mirror had advanced since the client was last allowed.",
            "Restore weir's connection to the apiserver.",
        ),
        Pass::Audit => avoidable(
            "The read must be audited, and weir could not audit it.",
            "Look for the error of the audit sink in the log, and check that clients may create selfsubjectreviews.",
        ),
        Pass::Refused(refusal) | Pass::ShardedRefused(refusal) | Pass::TableRefused(refusal) => {
            explain_refusal(refusal)
        }
    }
}

fn explain_refusal(refusal: Refusal) -> Explanation {
    match refusal {
        Refusal::Unsupported => normal("This kind of resource cannot be mirrored; the log says why."),
        Refusal::Absent => normal("The apiserver does not serve the resource."),
        Refusal::Transient => {
            avoidable("The mirror failed to start, and is retried.", "Read its error in the log.")
        }
        Refusal::Forbidden => avoidable(
            "weir's own identity may not read the resource.",
            "`weir doctor` prints the rule or the chart's value to add.",
        ),
        Refusal::ByNodes => avoidable(
            "The shard nodes refuse to mirror the resource.",
            "Give them the permission to list and watch it, and the proxies' --mirror and --preload.",
        ),
        Refusal::MemoryLimit => avoidable("The mirror does not fit in the memory limit.", MORE_MEMORY),
    }
}
