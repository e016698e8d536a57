//! gRPC's message framing without copies: a compression flag, a 32-bit length, and the message.
//!
//! tonic copies each message into one buffer when it sends and when it receives. The `Snapshots` service
//! carries most of the bytes between processes, so both of its ends use this module instead.
//!
//! The objects stay references to the node's store or to the proxy's receive buffer. Such an object keeps its
//! whole buffer alive, so code that keeps the object must copy its bytes.

use bytes::{Buf, BufMut, Bytes};
use prost::Message;

use crate::buf_list::BufList;
use crate::error::ProtocolError;

pub(crate) const PREFIX_BYTES: usize = 5;

/// Splits the data of a stream into messages. The `bytes` fields of a message share the data.
#[derive(Debug)]
pub struct MessageBuffer {
    data: BufList,
    /// The length of the next message, once its prefix has been consumed.
    length: Option<usize>,
    max_length: usize,
}

/// Starts an uncompressed message of `length` bytes, which must be below 4 GiB.
pub(crate) fn push_prefix(to: &mut Vec<u8>, length: usize) {
    to.put_u8(0);
    to.put_u32(length as u32);
}

/// Encodes a message with its prefix.
pub fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut framed = Vec::with_capacity(PREFIX_BYTES + length);
    push_prefix(&mut framed, length);
    message.encode(&mut framed).expect("a vector grows");
    framed.into()
}

impl MessageBuffer {
    /// Creates a buffer that rejects messages of more than `max_length` bytes.
    pub fn new(max_length: usize) -> Self {
        Self { data: BufList::default(), length: None, max_length }
    }

    /// Appends received data.
    pub fn push(&mut self, data: Bytes) {
        self.data.push(data);
    }

    /// Whether the buffer holds no part of a message.
    pub fn is_empty(&self) -> bool {
        self.length.is_none() && !self.data.has_remaining()
    }

    /// Removes the next message, if it is complete. After an error, the stream cannot be read further.
    pub fn pop<M: Message + Default>(&mut self) -> Result<Option<M>, ProtocolError> {
        let Some(length) = self.pop_length()? else { return Ok(None) };
        Ok(Some(M::decode((&mut self.data).take(length))?))
    }

    fn pop_length(&mut self) -> Result<Option<usize>, ProtocolError> {
        if self.length.is_none() && self.data.remaining() >= PREFIX_BYTES {
            self.length = Some(self.read_prefix()?);
        }
        Ok(self.length.take_if(|length| *length <= self.data.remaining()))
    }

    fn read_prefix(&mut self) -> Result<usize, ProtocolError> {
        if self.data.get_u8() != 0 {
            return Err(ProtocolError::Invalid("the compression flag"));
        }
        let length = self.data.get_u32() as usize;
        if length > self.max_length { Err(ProtocolError::Invalid("the message length")) } else { Ok(length) }
    }
}
