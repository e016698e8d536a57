//! Repeats the reconcile of an object that lacks a child, in case a child of its predecessor is in the way.
//!
//! Without sharding, that child's deletion triggers the name. But the child has the slot of the predecessor's uid, so
//! its events go to another member. The library sees no reads of the reconciler, and a server cannot select children by
//! their owner's name: to ask for them would take a list of the whole kind for each new object.

use std::collections::HashMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use kube::api::ObjectMeta;
use kube_runtime::controller::Action;
use parking_lot::Mutex;

/// The delay is the object's age, within these bounds. So an object that never gets a child of some owned kind costs 12
/// reconciles in its first hour, and then one an hour.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(3600);

/// Counts the cached objects of each owned kind, by the uid that gives them their slot.
#[derive(Default)]
pub(crate) struct Children(Mutex<HashMap<String, HashMap<String, usize>>>);

impl Children {
    pub(crate) fn declare(&self, kind: String) {
        self.0.lock().entry(kind).or_default();
    }

    /// Records that a child had the old owner, and has the new one.
    pub(crate) fn change(&self, kind: &str, old_owner: Option<&str>, new_owner: Option<&str>) {
        let mut kinds = self.0.lock();
        let Some(counts) = kinds.get_mut(kind).filter(|_| old_owner != new_owner) else { return };
        if let Some(owner) = new_owner {
            *counts.entry(owner.to_owned()).or_default() += 1;
        }
        if let Some(owner) = old_owner
            && let Some(count) = counts.get_mut(owner)
        {
            *count -= 1;
            if *count == 0 {
                counts.remove(owner);
            }
        }
    }

    /// Changes the reconciler's action only if that would not bring the object back.
    pub(crate) fn repeat_if_lacking(&self, object: &ObjectMeta, action: Action, now: SystemTime) -> Action {
        let uid = object.uid.as_deref().unwrap_or_default();
        if action != Action::await_change() || self.0.lock().values().all(|counts| counts.contains_key(uid)) {
            return action;
        }
        let created = object.creation_timestamp.as_ref().map_or(0, |time| time.0.as_second());
        let created = Duration::from_secs(created.try_into().unwrap_or_default());
        let age = now.duration_since(UNIX_EPOCH).unwrap_or_default().saturating_sub(created);
        Action::requeue(age.clamp(MIN_DELAY, MAX_DELAY))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_delay_is_the_age_while_any_kind_lacks_a_child() {
        let object = json!({ "uid": "new", "creationTimestamp": "1970-01-01T00:01:40Z" });
        let object: ObjectMeta = serde_json::from_value(object).unwrap();
        let children = Children::default();
        let at = |seconds, action| {
            children.repeat_if_lacking(&object, action, UNIX_EPOCH + Duration::from_secs(seconds))
        };
        let after = |seconds| Action::requeue(Duration::from_secs(seconds));
        assert_eq!(at(108, Action::await_change()), Action::await_change(), "no kind is owned");

        for kind in ["Secret", "Service"] {
            children.declare(kind.to_owned());
        }
        children.change("Secret", None, Some("new"));
        children.change("Service", None, Some("old"));
        for (now, delay) in [(0, 1), (100, 1), (108, 8), (100_000, 3600)] {
            assert_eq!(at(now, Action::await_change()), after(delay));
        }
        assert_eq!(at(108, after(300)), after(300));

        children.change("Service", Some("old"), Some("new"));
        children.change("Service", None, Some("new"));
        children.change("Service", Some("new"), None);
        assert_eq!(at(108, Action::await_change()), Action::await_change());
        children.change("Service", Some("new"), None);
        assert_eq!(at(108, Action::await_change()), after(8));
    }
}
