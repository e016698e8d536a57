//! How many single objects of a namespace upstream is asked for. To look one object up costs upstream less than anything else;
//! but a namespace whose objects are asked for by the hundred is better listed once for all of them, and then not one of them is
//! asked for by its name. Where callers come from many namespaces at once, one list of the whole collection is cheaper again.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::OnceCell;
use tokio::time::Instant;
use weir_shard_node::feed::scope::MAX_SHARED;

use crate::bucket::{Allowance, Bucket};
use crate::known::Known;

/// How many callers in the long run, and how many at once. Of a crowd twice as many as at once are let through before it is
/// known to be one, on top of what its namespace is asked for anyway, and that by each kind.
const ALLOWED: Allowance = Allowance { a_second: 5, at_once: 2 };
/// Callers who find less than nothing left are not counted, so a namespace has callers again soon after a crowd.
const ONE: Duration = Duration::from_millis(200);
/// Namespaces of which it is known how many there were.
const KEPT: usize = 1_024;
/// Objects whose metadata costs upstream about as much as one more request.
const OBJECTS_A_REQUEST: usize = 100;
/// How long a namespace counts behind its last caller, which is how far lists are apart; and from how many on they are a crowd.
const LATELY: Duration = Duration::from_millis(100);
const CROWD: usize = 8;

/// Who asked of late, by namespace.
#[derive(Debug)]
pub struct Points {
    left: Mutex<Known<Option<Arc<str>>, Bucket>>,
    /// Until when each namespace counts; no more are kept than make a difference.
    lately: Mutex<HashMap<Option<Arc<str>>, Instant>>,
    /// The count of the mirror that is under way or was made last.
    size: Mutex<Arc<OnceCell<Counted>>>,
}

#[derive(Debug)]
struct Counted {
    objects: Option<usize>,
    at: Instant,
}

// === impl Points ===

impl Points {
    /// Whether the object of one more caller is to be asked for by its name. Those who may not count too, so a namespace that has
    /// more of them has none.
    pub fn take(&self, namespace: Option<&Arc<str>>) -> bool {
        let now = Instant::now();
        let mut known = self.left.lock();
        let left = known.get_or_insert(namespace.cloned(), || Bucket::full(ALLOWED, now));
        let wait = left.wait(now);
        if wait.is_none_or(|wait| wait <= ONE) {
            left.take(1, now);
        }
        wait.is_none()
    }

    /// Counts one more caller. Where they are a crowd: up to how many objects one list of the collection is cheaper than a
    /// question about each of their namespaces.
    pub fn crowd(&self, namespace: Option<&Arc<str>>) -> Option<usize> {
        let now = Instant::now();
        let mut lately = self.lately.lock();
        lately.retain(|known, until| *until > now && known.as_ref() != namespace);
        if lately.len() < MAX_SHARED / OBJECTS_A_REQUEST {
            lately.insert(namespace.cloned(), now + LATELY);
        }
        (lately.len() >= CROWD).then(|| lately.len() * OBJECTS_A_REQUEST)
    }

    /// What counting the mirror comes to. That is a question to every shard, so those who share a list share one count.
    pub async fn size(&self, count: impl Future<Output = Option<usize>>) -> Option<usize> {
        let shared = {
            let mut size = self.size.lock();
            if size.get().is_some_and(|counted| counted.at.elapsed() >= LATELY) {
                *size = Arc::default();
            }
            size.clone()
        };
        shared.get_or_init(|| async { Counted { objects: count.await, at: Instant::now() } }).await.objects
    }
}

impl Default for Points {
    fn default() -> Self {
        Self { left: Mutex::new(Known::new(KEPT)), lately: Mutex::default(), size: Mutex::default() }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::advance;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_more_namespaces_have_callers_the_longer_a_list_is_worth_it() {
        let points = Points::default();
        for (namespaces, worth) in [(500, Some(MAX_SHARED)), (30, Some(3_000)), (CROWD - 1, None)] {
            let crowd = |caller: usize| points.crowd(Some(&(caller % namespaces).to_string().into()));
            assert_eq!((0..1_000).filter_map(crowd).max(), worth, "{namespaces}");
            advance(LATELY).await;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn callers_wait_for_one_count_which_is_good_for_a_moment() {
        let points = Points::default();
        let size = |objects| {
            points.size(async move {
                tokio::time::sleep(LATELY).await;
                Some(objects)
            })
        };
        tokio::time::timeout(LATELY / 2, size(0)).await.expect_err("the first caller leaves");
        assert_eq!(tokio::join!(biased; size(1), size(2)), (Some(1), Some(1)));
        advance(LATELY).await;
        assert_eq!(size(3).await, Some(3));
    }

    #[tokio::test(start_paused = true)]
    async fn two_at_once_and_five_a_second_of_a_namespace_that_has_no_more_callers() {
        let points = Points::default();
        let (one, two) = (Arc::from("one"), Arc::from("two"));
        let taken = async |namespace, callers, apart| {
            let mut taken = 0;
            for _ in 0..callers {
                taken += usize::from(points.take(Some(namespace)));
                advance(apart).await;
            }
            taken
        };
        assert_eq!((taken(&one, 20, Duration::ZERO).await, taken(&two, 20, Duration::ZERO).await), (2, 2));
        assert_eq!(taken(&one, 100, Duration::from_millis(50)).await, 0, "more callers than that");
        let fewer = taken(&one, 100, Duration::from_millis(250)).await;
        assert!(fewer >= 90, "{fewer} of 100 when there are fewer again");
    }
}
