//! Size limits that both ends of a connection must set. Each receiver's setting limits only its peer's
//! sending.

/// HTTP/2 `max_frame_size` of sessions, feeds and bulk calls, set by both listener and dialer. At
/// four times the HTTP/2 default, a batch of 60 KB fits in one frame.
pub const MAX_FRAME_BYTES: u32 = 64 << 10;

/// The HTTP/2 flow-control window of a stream. Below 1 MiB, the throughput of bulk reads halves.
pub const STREAM_WINDOW_BYTES: u32 = 2 << 20;

/// The HTTP/2 flow-control window of a connection. Live events and bulk reads use separate connections, so a
/// stalled reader blocks only its own class of traffic.
pub const CONNECTION_WINDOW_BYTES: u32 = 5 << 20;

/// A sender starts a new message once the objects in one reach this many bytes. A single object may be
/// larger.
pub const BATCH_BYTES: usize = 256 << 10;

/// [`BATCH_BYTES`] of the `Snapshots` service. With a last object of up to 15 KiB, a message is one frame and one
/// write.
pub const SNAPSHOT_BATCH_BYTES: usize = 112 << 10;

/// HTTP/2 `max_frame_size` of a `Snapshots` client. An object is copied only if it spans two frames.
pub const SNAPSHOT_FRAME_BYTES: u32 = 128 << 10;

/// The flow-control window of a `Snapshots` stream, and so the most unread bytes of a stalled list. The first few
/// streams to a node have [`STREAM_WINDOW_BYTES`] instead.
pub const SNAPSHOT_WINDOW_BYTES: u32 = 512 << 10;

/// The most `Snapshots` streams from a proxy to a node. Further lists use `Shard.List`. If all are stalled, they
/// hold 4 × 2 MiB + 60 × 512 KiB = 38 MiB.
pub const MAX_SNAPSHOT_STREAMS: usize = 64;

/// The flow-control window of a `Snapshots` connection. It exceeds the sum of its streams' windows, so that
/// stalled lists cannot block another.
pub const SNAPSHOT_CONNECTION_WINDOW_BYTES: u32 = 2 * MAX_SNAPSHOT_STREAMS as u32 * SNAPSHOT_WINDOW_BYTES;

/// `max_decoding_message_size` of every server. Requests carry no objects.
pub const MAX_MESSAGE_BYTES: usize = 8 << 20;

/// The largest object that is mirrored. The apiserver accepts 3 MiB in a request, and JSON escapes a byte
/// with up to six: 18 MiB. A larger object fails the feed, and the resource passes through.
pub const MAX_OBJECT_BYTES: usize = 32 << 20;

/// `max_decoding_message_size` of every client. A response holds at most [`BATCH_BYTES`] and one more
/// revision: an event with two objects and up to 1.2 MB of tags, or deletions that together are no larger than one object.
pub const MAX_RESPONSE_BYTES: usize = 2 * MAX_OBJECT_BYTES + MAX_MESSAGE_BYTES;
