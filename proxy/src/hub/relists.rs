//! Tells watches what a routine relist means for them.
//!
//! A watch that such a relist has ended gets no error, as at the apiserver. Programs such as stern exit on a 410 event. Its client
//! then resumes, and weir gives it the 410 that the feed has had, which spares a restarted apiserver a request for every watch.
//!
//! A proxy of shard nodes learns the reason from the metadata `weir-relist`, which `proto/README.md`
//! describes. If no node names a reason in time, the watches get the 410 event.

use std::sync::Arc;
use std::time::Duration;

use moka::future::Cache;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use weir_core::{History, MirrorId, ResourceVersion};
use weir_proto::RoutineRelist;

use crate::merge::End;
use crate::peers::Peers;

/// How long the nodes' responses are reused, since all watches of a mirror end at about the same time.
const RESPONSE_TTL: Duration = Duration::from_secs(1);
/// How long a resumed watch waits for a slow node, before it asks the apiserver itself.
const RESUMED_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of the routine relists of one mirror.
#[derive(Debug)]
pub(crate) enum Relists {
    Local(watch::Receiver<Option<RoutineRelist>>),
    Nodes { peers: Arc<Peers>, id: MirrorId, responses: Cache<(History, Asker), Response> },
}

/// The relists that the nodes have reported. moka's own expiry does not follow a simulated clock.
#[derive(Clone, Debug)]
pub(crate) struct Response {
    relists: Vec<RoutineRelist>,
    received: Instant,
}

/// The two kinds of watches share no response. One from just before a relist would give the ended watches a 410 event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Asker {
    Ended,
    Resumed,
}

impl Relists {
    pub(crate) fn of_nodes(peers: Arc<Peers>, id: MirrorId) -> Self {
        Self::Nodes { peers, id, responses: Cache::builder().time_to_live(RESPONSE_TTL).build() }
    }

    /// Whether a routine relist has ended a watch at `cursor` in `history`. False if no feed says so.
    pub(super) async fn explain(&self, end: End, history: History, cursor: ResourceVersion) -> bool {
        self.latest(history, Asker::Ended).await.into_iter().any(|relist| match relist {
            RoutineRelist::Expired { history: expired, from, to, .. } => {
                end == End::TooOld && expired == history && (from..to).contains(&cursor)
            }
            RoutineRelist::Redefined(ended) => end != End::TooOld && ended == history,
        })
    }

    /// The revision of `history` below which the apiservers are known to refuse a watch. Of several feeds, the lowest counts.
    pub(crate) async fn expired_below(&self, history: History) -> Option<ResourceVersion> {
        let relists = timeout(RESUMED_TIMEOUT, self.latest(history, Asker::Resumed)).await.ok()?;
        let boundaries = relists.into_iter().filter_map(|relist| match relist {
            RoutineRelist::Expired { history: expired, below, .. } => (expired == history).then_some(below),
            RoutineRelist::Redefined(_) => None,
        });
        boundaries.min()
    }

    /// Whether a 410 has forced a list that a mirror at `frontier` has yet to receive.
    pub(super) async fn is_pending(&self, history: History, frontier: ResourceVersion) -> bool {
        let relists = timeout(RESUMED_TIMEOUT, self.latest(history, Asker::Resumed)).await;
        relists.unwrap_or_default().into_iter().any(|relist| match relist {
            RoutineRelist::Expired { history: expired, to, .. } => expired == history && frontier < to,
            RoutineRelist::Redefined(_) => false,
        })
    }

    async fn latest(&self, history: History, asker: Asker) -> Vec<RoutineRelist> {
        match self {
            Self::Local(latest) => latest.borrow().iter().copied().collect(),
            Self::Nodes { peers, id, responses } => {
                let ask = Box::pin(async {
                    let relists =
                        peers.feed_statuses(id).await.iter().filter_map(|status| status.relist).collect();
                    Response { relists, received: Instant::now() }
                });
                let is_old = |response: &Response| response.received.elapsed() >= RESPONSE_TTL;
                responses.entry((history, asker)).or_insert_with_if(ask, is_old).await.into_value().relists
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_relist_explains_only_the_watches_that_it_has_ended() {
        let [from, to] = [10, 20].map(ResourceVersion::new);
        let expired = Some(RoutineRelist::Expired { history: History::FIRST, from, to, below: to });
        let redefined = Some(RoutineRelist::Redefined(History::FIRST));
        for (relist, end, history, cursor, expected) in [
            (None, End::TooOld, 0, 15, false),
            (expired, End::TooOld, 0, 10, true),
            (expired, End::TooOld, 0, 9, false),
            (expired, End::TooOld, 0, 20, false),
            (expired, End::TooOld, 1, 15, false),
            (expired, End::Restored, 0, 15, false),
            (redefined, End::Restored, 0, 15, true),
            (redefined, End::Over, 0, 15, true),
            (redefined, End::TooOld, 0, 15, false),
            (redefined, End::Restored, 1, 15, false),
        ] {
            let relists = Relists::Local(watch::channel(relist).1);
            let is_routine = relists.explain(end, History::new(history), ResourceVersion::new(cursor)).await;
            assert_eq!(is_routine, expected, "{relist:?} {end:?} {history} {cursor}");
        }
    }
}
