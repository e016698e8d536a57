//! The open client connections, which a process that is cut off from the apiserver can end.

use std::collections::BTreeMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::oneshot;

use super::idle::ConnectionActivity;

/// The connections that have completed their handshake. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct OpenConnections(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// By order of arrival.
    open: BTreeMap<u64, Entry>,
    arrivals: u64,
}

#[derive(Debug)]
struct Entry {
    activity: ConnectionActivity,
    /// Dropping it ends the connection.
    _keep_open: oneshot::Sender<()>,
}

/// Keeps a connection among the open ones until dropped.
pub(super) struct Registration {
    connections: OpenConnections,
    id: u64,
    /// Resolves when the connection must end.
    pub(super) ended: oneshot::Receiver<()>,
}

impl OpenConnections {
    pub(super) fn register(&self, activity: ConnectionActivity) -> Registration {
        let (sender, ended) = oneshot::channel();
        let mut state = self.0.lock();
        let id = state.arrivals;
        state.arrivals += 1;
        state.open.insert(id, Entry { activity, _keep_open: sender });
        Registration { connections: self.clone(), id, ended }
    }

    /// The number of connections since the process started.
    pub(super) fn arrivals(&self) -> u64 {
        self.0.lock().arrivals
    }

    /// Ends up to `count` connections, and returns their number. Those with a request go first, since their clients
    /// reconnect at once, and of those the newest, so that the same clients are disturbed each time.
    pub(super) fn end(&self, count: usize) -> usize {
        let open = &mut self.0.lock().open;
        let mut newest_first: Vec<u64> = open.keys().rev().copied().collect();
        newest_first.sort_by_cached_key(|id| open[id].activity.requests() == 0);
        newest_first.iter().take(count).filter_map(|id| open.remove(id)).count()
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        self.connections.0.lock().open.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_connection_with_a_request_ends_first() {
        let connections = OpenConnections::default();
        let activities = [(); 3].map(|()| ConnectionActivity::new());
        let _watches = [activities[0].begin(), activities[1].begin()];
        let mut open = activities.map(|activity| connections.register(activity));
        drop(connections.register(ConnectionActivity::new()));
        assert_eq!(connections.end(1), 1);
        let has_ended =
            |one: &mut Registration| one.ended.try_recv() == Err(oneshot::error::TryRecvError::Closed);
        assert_eq!(open.each_mut().map(has_ended), [false, true, false]);
        assert_eq!((connections.end(usize::MAX), connections.arrivals()), (2, 4));
    }
}
