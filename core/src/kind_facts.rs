//! The rules for Events, as four facts about a kind.
//!
//! Events differ from all other kinds in each of these facts. Code asks for the fact on which it depends, so a search
//! for a field's name finds its consequences. `docs/guides/job-runners.md` describes them for users.

/// The facts about a kind that change how weir mirrors and serves it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KindFacts {
    /// Whether the apiserver has a watch cache for the kind by default.
    ///
    /// Without a watch cache, each list reads its whole scope from etcd, whatever its selectors, and no watch gets a
    /// periodic bookmark. So a proof waits for the next event or for a comparison, and only a poller waits for a proof.
    /// Pages and continue tokens are those of etcd.
    pub has_watch_cache: bool,
    /// Whether several deletions can share a revision, as when etcd expires up to 1,000 Events at once. A feed holds
    /// such deletions back until their revision is complete, and a drain ends no passed watch among them.
    pub deletions_share_revision: bool,
    /// Whether a read that weir cannot serve is always passed through, as it would reach the apiserver without weir. Such
    /// a read waits for no place in a limiter, and gets no 429 in place of being passed. The client limits still apply.
    pub has_unlimited_passthrough: bool,
    /// Whether no client may depend on the kind's mirror.
    ///
    /// Only sustained demand or `--preload` starts an optional mirror. weir does not warn if it lacks the permission for
    /// it, and gives it up first at the memory limit. It serves no get and no shard selector. A read that it cannot
    /// serve is passed through without waiting for another attempt.
    pub has_optional_mirror: bool,
}

impl KindFacts {
    /// People and job runners read Events, and no fleet of nodes does. Their mirror can be larger than all others.
    pub(crate) const EVENTS: Self = Self {
        has_watch_cache: false,
        deletions_share_revision: true,
        has_unlimited_passthrough: true,
        has_optional_mirror: true,
    };

    pub(crate) const OTHER_KINDS: Self = Self {
        has_watch_cache: true,
        deletions_share_revision: false,
        has_unlimited_passthrough: false,
        has_optional_mirror: false,
    };
}
