//! The reasons for passing a request through. Each has a short text for the `Weir-Answered-By` header. The
//! set is bounded, so it can be a metric label.

/// The reason why a request is passed through.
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
    SaysMore,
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
    pub fn reason(self) -> &'static str {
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
            Self::SaysMore => "passed; upstream says more",
            Self::Freshness => "passed; freshness",
            Self::TooOld => "passed; too old",
            Self::NotReached => "passed; not reached yet",
            Self::NotFound => "passed; not found here",
            Self::NoPermit => "passed; no permit",
            Self::Audit => "passed; audit",
        }
    }
}
