//! The reasons for passing a request through. `docs/reference/reasons.md` explains each to users.

/// The decision to pass a request through, named by the step that makes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Pass {
    /// The request is not a get, list or watch of a resource.
    NotARead,
    /// The request is a protocol upgrade.
    Upgrade,
    /// The path cannot name a mirror, or the resource has none for an unknown cause.
    NotMirrored,
    /// The request is a get of an Event, or a read of Events with a shard selector.
    NeverMirrored,
    /// The resource is mirrored only if it is named.
    ExcludedByDefault,
    /// `--mirror` names other resources.
    NotNamed,
    /// The mirror has failed to start.
    Refused(Refusal),
    /// The process is at its memory limit.
    MemoryPressure,
    /// A get or a single list found no mirror of whole objects in JSON.
    NoJsonMirror,
    /// A get or a single list found no mirror of whole objects in protobuf.
    NoProtobufMirror,
    /// A get or a single list found no mirror of metadata.
    NoMetadataMirror,
    /// A get or a single list found no mirror of Tables.
    NoTableMirror,
    /// The mirror is not ready yet.
    Loading,
    /// A shard has no node.
    MissingShard,
    /// Other lists held the memory for large objects.
    NoListMemory,
    /// The mirror of a read with a shard selector has failed to start, and may start later.
    ShardedRefused(Refusal),
    /// No mirror holds the requested encoding or transformation.
    Encoding,
    /// No mirror holds the requested Table.
    Table,
    /// The mirror of a Table has failed to start.
    TableRefused(Refusal),
    /// The request's options need upstream's own handling.
    Options,
    /// The read has an option, a selector or a continue token that weir declines.
    Invalid,
    /// A watch of Events is beyond the limit on different selectors.
    TooManySelectors,
    /// The query has a parameter that weir does not know.
    UnknownParameter,
    /// Upstream's lists have a metadata field that weir does not know.
    UnknownListField,
    /// The read needs a freshness proof that the mirror did not provide.
    Freshness,
    /// A get without a resourceVersion shared no probe.
    ConsistentGet,
    /// A small list went upstream instead of waiting for a proof.
    DirectRead,
    /// The mirror is stale.
    StaleMirror,
    /// The proof took half of the client's `timeout`.
    ShortTimeout,
    /// The resourceVersion is below the mirror's window, or upstream has compacted it.
    TooOld,
    /// The mirror has not reached the resourceVersion.
    NotReached,
    /// The object is not in the mirror, but may have just been created.
    NotFound,
    /// The access review has failed, so upstream decides.
    NoPermit,
    /// The request has no credential that weir accepts.
    NoCredential,
    /// The request impersonates a user.
    Impersonation,
    /// The access review denied the read.
    Denied,
    /// The access review was still under way.
    SlowReview,
    /// Upstream is unreachable, and the mirror is too far beyond the caller's last allow.
    OldAllow,
    /// The request must be audited, and weir cannot audit it.
    Audit,
}

impl Pass {
    /// The reason in `Weir-Answered-By` and in the metrics.
    pub fn reason(self) -> PassReason {
        self.reason_and_cause().0
    }

    /// The `cause` in the access log. `None` if the reason is exact.
    pub fn cause(self) -> Option<&'static str> {
        self.reason_and_cause().1
    }

    fn reason_and_cause(self) -> (PassReason, Option<&'static str>) {
        match self {
            Self::NotARead => (PassReason::NotARead, None),
            Self::Upgrade => (PassReason::Upgrade, None),
            Self::NotMirrored => (PassReason::NotMirrored, None),
            Self::NeverMirrored => (PassReason::NotMirrored, Some("NeverMirrored")),
            Self::ExcludedByDefault => (PassReason::NotMirrored, Some("ExcludedByDefault")),
            Self::NotNamed => (PassReason::NotMirrored, Some("NotNamed")),
            Self::Refused(refusal) => (PassReason::NotMirrored, Some(refusal.cause())),
            Self::MemoryPressure => (PassReason::NotMirrored, Some("MemoryPressure")),
            Self::NoJsonMirror => (PassReason::Lone, Some("NoJsonMirror")),
            Self::NoProtobufMirror => (PassReason::Lone, Some("NoProtobufMirror")),
            Self::NoMetadataMirror => (PassReason::Lone, Some("NoMetadataMirror")),
            Self::NoTableMirror => (PassReason::Lone, Some("NoTableMirror")),
            Self::Loading => (PassReason::Loading, None),
            Self::MissingShard => (PassReason::Loading, Some("MissingShard")),
            Self::NoListMemory => (PassReason::Loading, Some("NoListMemory")),
            Self::ShardedRefused(refusal) => (PassReason::Loading, Some(refusal.cause())),
            Self::Encoding => (PassReason::Encoding, None),
            Self::Table => (PassReason::Encoding, Some("Table")),
            Self::TableRefused(refusal) => (PassReason::Encoding, Some(refusal.cause())),
            Self::Options => (PassReason::Options, None),
            Self::Invalid => (PassReason::Options, Some("Invalid")),
            Self::TooManySelectors => (PassReason::Options, Some("TooManySelectors")),
            Self::UnknownParameter => (PassReason::Options, Some("UnknownParameter")),
            Self::UnknownListField => (PassReason::UnknownListField, None),
            Self::Freshness => (PassReason::Freshness, None),
            Self::ConsistentGet => (PassReason::Freshness, Some("ConsistentGet")),
            Self::DirectRead => (PassReason::Freshness, Some("DirectRead")),
            Self::StaleMirror => (PassReason::Freshness, Some("StaleMirror")),
            Self::ShortTimeout => (PassReason::Freshness, Some("ShortTimeout")),
            Self::TooOld => (PassReason::TooOld, None),
            Self::NotReached => (PassReason::NotReached, None),
            Self::NotFound => (PassReason::NotFound, None),
            Self::NoPermit => (PassReason::NoPermit, None),
            Self::NoCredential => (PassReason::NoPermit, Some("NoCredential")),
            Self::Impersonation => (PassReason::NoPermit, Some("Impersonation")),
            Self::Denied => (PassReason::NoPermit, Some("Denied")),
            Self::SlowReview => (PassReason::NoPermit, Some("SlowReview")),
            Self::OldAllow => (PassReason::NoPermit, Some("OldAllow")),
            Self::Audit => (PassReason::Audit, None),
        }
    }
}

/// The reason why a mirror has failed to start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Refusal {
    /// The resource cannot be mirrored.
    Unsupported,
    /// Upstream does not serve the resource, but its definition may be installed at any moment.
    Absent,
    /// Discovery failed because of weir's credentials, permissions or connection.
    Transient,
    /// Upstream has refused weir's own identity twice in a row.
    Forbidden,
    /// The shard nodes lack a permission or the name in `--mirror`.
    ByNodes,
    /// The mirror exceeds the memory limit of this process or of a shard node.
    MemoryLimit,
}

impl Refusal {
    fn cause(self) -> &'static str {
        match self {
            Self::Unsupported => "Unsupported",
            Self::Absent => "Absent",
            Self::Transient => "StartFailed",
            Self::Forbidden => "Forbidden",
            Self::ByNodes => "RefusedByNodes",
            Self::MemoryLimit => "TooLarge",
        }
    }
}

/// The group of a [`Pass`]. The set is small, so it can be a metric label.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum PassReason {
    /// The request is not a get, list or watch of a resource.
    NotARead,
    /// The request is a protocol upgrade.
    Upgrade,
    /// The resource is excluded by policy or cannot be mirrored.
    NotMirrored,
    /// The resource has no mirror, and this request alone does not justify starting one.
    Lone,
    /// The mirror is not ready yet.
    Loading,
    /// The mirror does not hold the requested encoding or transformation.
    Encoding,
    /// The request's options need upstream's own handling.
    Options,
    /// Upstream's lists have metadata fields that weir does not know.
    UnknownListField,
    /// The read needs a freshness proof that the mirror did not provide.
    Freshness,
    /// The resourceVersion is below the mirror's window, or upstream has compacted it.
    TooOld,
    /// The mirror has not reached the resourceVersion.
    NotReached,
    /// The object is not in the mirror, but may have just been created.
    NotFound,
    /// weir could not authorize the request, so upstream decides.
    NoPermit,
    /// The request must be audited, and weir cannot audit it.
    Audit,
}

impl PassReason {
    /// The reason in a few words.
    pub fn label(self) -> &'static str {
        self.answered_by().strip_prefix("passed; ").unwrap_or_default()
    }

    /// The value of the header `Weir-Answered-By`.
    pub fn answered_by(self) -> &'static str {
        match self {
            Self::NotARead => "passed; not a read of objects",
            Self::Upgrade => "passed; upgrade",
            Self::NotMirrored => "passed; not mirrored",
            Self::Lone => "passed; lone request",
            Self::Loading => "passed; mirror is loading",
            Self::Encoding => "passed; encoding",
            Self::Options => "passed; options",
            Self::UnknownListField => "passed; upstream says more",
            Self::Freshness => "passed; freshness",
            Self::TooOld => "passed; too old",
            Self::NotReached => "passed; not reached yet",
            Self::NotFound => "passed; not found here",
            Self::NoPermit => "passed; no permit",
            Self::Audit => "passed; audit",
        }
    }
}

#[cfg(test)]
mod tests;
