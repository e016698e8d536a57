//! Schemaless protobuf decoding and encoding. Like kube-apiserver, the encoder writes strings and numbers
//! even if they are empty or zero, as Go does for non-pointer fields.

mod fields;
mod message;

pub(crate) use fields::varint;
pub use fields::{Field, Fields, Value};
pub use message::{Message, push_open, push_varint, varint_len};

/// The prefix of every top-level Kubernetes protobuf message. A `runtime.Unknown` follows it.
pub const MAGIC: &[u8] = b"k8s\0";

/// The `contentEncoding` and `contentType` fields of a `runtime.Unknown`, which kube-apiserver leaves empty.
pub const UNKNOWN_TAIL: &[u8] = b"\x1a\0\"\0";
