//! Freshness proofs: the result of one probe to upstream. A proof advances no frontier, and two proofs are
//! never combined, because the revision of one instance says nothing about a feed on another.

use std::sync::Arc;

use weir_core::interest::Scope;
use weir_core::statement::SourceId;
use weir_core::{History, MirrorId, ObjectKey, ResourceVersion};

use crate::error::ProtocolError;
use crate::hello::{ProtocolRange, check_hello};
use crate::parts::{convert_all, key, mirror, required, text};
use crate::wire;

/// A request for a freshness proof.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prove {
    /// The mirror.
    pub mirror: MirrorId,
    /// The part of the collection to probe.
    pub scope: Scope,
    /// Whether to return the scope's content.
    pub wants_entries: bool,
    /// Whether the feed should catch up to the revision promptly.
    pub wants_catch_up: bool,
    /// Whether to include the objects' digests in the content.
    pub wants_digests: bool,
    /// A history to invalidate: the feed starts the next one, unless it already has.
    pub invalid_history: Option<History>,
    /// Whether to write a tick and return its revision.
    pub wants_tick: bool,
    /// The part of the content to return; `None` for all of it.
    pub part: Option<Scope>,
    /// Whether the feed should compare its subscribers' bytes with upstream's.
    pub compares_bytes: bool,
}

/// The result of one upstream probe that was sent after the request arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Proof {
    /// The upstream connection that the probe used.
    pub source: SourceId,
    /// The revision in upstream's response.
    pub revision: ResourceVersion,
    /// The feed's position when the probe was sent.
    pub asked_at: ResourceVersion,
    /// The scope's content at `revision`, if requested.
    pub entries: Option<Vec<Entry>>,
    /// Whether the feed can write ticks.
    pub can_tick: bool,
}

/// The identity and version of one object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    /// Its key.
    pub key: ObjectKey,
    /// `metadata.uid`.
    pub uid: Arc<str>,
    /// `metadata.resourceVersion`.
    pub rv: ResourceVersion,
    /// The digest of its bytes, if requested.
    pub digest: Option<u64>,
}

impl Prove {
    /// A request for the revision only.
    pub fn revision(mirror: MirrorId) -> Self {
        Self {
            mirror,
            scope: Scope::default(),
            wants_entries: false,
            wants_catch_up: false,
            wants_digests: false,
            invalid_history: None,
            wants_tick: false,
            part: None,
            compares_bytes: false,
        }
    }
}

impl From<&Prove> for wire::Prove {
    fn from(prove: &Prove) -> Self {
        let Prove {
            mirror,
            scope,
            wants_entries,
            wants_catch_up,
            wants_digests,
            invalid_history,
            wants_tick,
            part,
            compares_bytes,
        } = prove;
        Self {
            hello: Some(ProtocolRange::OURS.hello()),
            mirror: Some(mirror.into()),
            scope: Some(scope.into()),
            wants_entries: *wants_entries,
            wants_catch_up: *wants_catch_up,
            wants_digests: *wants_digests,
            invalid_history: invalid_history.map(History::get),
            wants_tick: *wants_tick,
            part: part.as_ref().map(Into::into),
            compares_bytes: *compares_bytes,
        }
    }
}

impl TryFrom<wire::Prove> for Prove {
    type Error = ProtocolError;

    fn try_from(prove: wire::Prove) -> Result<Self, ProtocolError> {
        check_hello(prove.hello)?;
        Ok(Self {
            mirror: mirror(prove.mirror)?,
            scope: required(prove.scope, "scope")?.try_into()?,
            wants_entries: prove.wants_entries,
            wants_catch_up: prove.wants_catch_up,
            wants_digests: prove.wants_digests,
            invalid_history: prove.invalid_history.map(History::new),
            wants_tick: prove.wants_tick,
            part: prove.part.map(TryInto::try_into).transpose()?,
            compares_bytes: prove.compares_bytes,
        })
    }
}

impl From<&Proof> for wire::Proof {
    fn from(proof: &Proof) -> Self {
        let Proof { source, revision, asked_at, entries, can_tick } = proof;
        let entries = entries.as_ref().map(|entries| wire::Entries {
            entries: entries
                .iter()
                .map(|Entry { key, uid, rv, digest }| wire::Entry {
                    key: key.to_string(),
                    uid: uid.to_string(),
                    rv: rv.get(),
                    digest: *digest,
                })
                .collect(),
        });
        let revision = revision.get();
        let asked_at = asked_at.get();
        Self { source: source.0, revision, asked_at, entries, can_tick: *can_tick }
    }
}

impl TryFrom<wire::Proof> for Proof {
    type Error = ProtocolError;

    fn try_from(proof: wire::Proof) -> Result<Self, ProtocolError> {
        let entry = |entry: wire::Entry| {
            Ok(Entry {
                key: key(&entry.key, "entry.key")?,
                uid: text(&entry.uid, "entry.uid")?,
                rv: ResourceVersion::new(entry.rv),
                digest: entry.digest,
            })
        };
        let entries = proof.entries.map(|entries| convert_all(entries.entries, entry));
        Ok(Self {
            source: SourceId(proof.source),
            revision: ResourceVersion::new(proof.revision),
            asked_at: ResourceVersion::new(proof.asked_at),
            entries: entries.transpose()?,
            can_tick: proof.can_tick,
        })
    }
}
