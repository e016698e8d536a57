//! The ordered queue of messages to one node, which feeds the session's request stream.

use std::collections::VecDeque;

use parking_lot::Mutex;
use tokio::sync::Notify;
use weir_proto::session::ToNode;
use weir_proto::wire;

/// The send queue. Its length is bounded by the open registrations: one open, one close and a credit message
/// each, and one change per name set.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    messages: Mutex<VecDeque<wire::ToNode>>,
    wake: Notify,
}

impl Outgoing {
    pub(super) fn push(&self, message: &ToNode) {
        self.messages.lock().push_back(message.into());
        self.wake.notify_one();
    }

    /// Takes all queued messages.
    #[cfg(test)]
    pub(super) fn take(&self) -> VecDeque<wire::ToNode> {
        std::mem::take(&mut *self.messages.lock())
    }

    pub(super) async fn next(&self) -> wire::ToNode {
        loop {
            if let Some(message) = self.messages.lock().pop_front() {
                return message;
            }
            self.wake.notified().await;
        }
    }
}
