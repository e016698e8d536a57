//! Messages that are encoded once and sent to many peers. Encoding is most of the cost of sending a batch, so
//! a sender with several subscribers calls [`Encoded::once`] and clones the result.
//!
//! The bytes are still copied once into each connection's buffer, without being parsed.

use std::marker::PhantomData;

use bytes::{Buf, BufMut, Bytes};
use prost::Message;
use tonic::Status;
use tonic::codec::{Codec, DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::error::ProtocolError;

/// A message, either decoded or encoded.
#[derive(Clone, Debug, PartialEq)]
pub enum Encoded<M> {
    /// Not encoded yet, or just received.
    Message(M),
    /// The complete encoded message.
    Bytes(Bytes),
}

/// A message that [`WireCodec`] can encode and decode.
pub(crate) trait Frame: Sized + Send + 'static {
    /// The encoded length in bytes.
    fn length(&self) -> usize;

    /// Encodes the message.
    fn write(&self, to: &mut impl BufMut) -> Result<(), prost::EncodeError>;

    /// Decodes a message.
    fn read(from: &mut impl Buf) -> Result<Self, ProtocolError>;
}

/// The codec of all methods: protobuf, passing already encoded messages through.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WireCodec<E, D>(PhantomData<fn(E) -> D>);

/// One direction of [`WireCodec`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct MessageCoder<T>(PhantomData<fn(T) -> T>);

impl<M: Message + Default> Encoded<M> {
    /// Encodes a message now, so that its clones share the bytes.
    pub fn once(message: &M) -> Self {
        Self::Bytes(message.encode_to_vec().into())
    }

    /// The encoded length in bytes.
    pub fn size(&self) -> usize {
        match self {
            Self::Message(message) => message.encoded_len(),
            Self::Bytes(bytes) => bytes.len(),
        }
    }

    /// Returns the message, decoding it if necessary. A received message is already decoded.
    pub fn open(self) -> Result<M, ProtocolError> {
        match self {
            Self::Message(message) => Ok(message),
            Self::Bytes(bytes) => Ok(M::decode(bytes)?),
        }
    }
}

impl<M: Message + Default + 'static> Frame for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn write(&self, to: &mut impl BufMut) -> Result<(), prost::EncodeError> {
        self.encode(to)
    }

    fn read(from: &mut impl Buf) -> Result<Self, ProtocolError> {
        Ok(M::decode(from)?)
    }
}

impl<M: Message + Default + 'static> Frame for Encoded<M> {
    fn length(&self) -> usize {
        self.size()
    }

    fn write(&self, to: &mut impl BufMut) -> Result<(), prost::EncodeError> {
        match self {
            Self::Message(message) => message.encode(to),
            Self::Bytes(bytes) => {
                to.put_slice(bytes);
                Ok(())
            }
        }
    }

    fn read(from: &mut impl Buf) -> Result<Self, ProtocolError> {
        Ok(Self::Message(M::decode(from)?))
    }
}

impl<E, D> Default for WireCodec<E, D> {
    fn default() -> Self {
        Self(PhantomData)
    }
}

impl<E: Frame, D: Frame> Codec for WireCodec<E, D> {
    type Encode = E;
    type Decode = D;
    type Encoder = MessageCoder<E>;
    type Decoder = MessageCoder<D>;

    fn encoder(&mut self) -> MessageCoder<E> {
        MessageCoder(PhantomData)
    }

    fn decoder(&mut self) -> MessageCoder<D> {
        MessageCoder(PhantomData)
    }
}

impl<T: Frame> Encoder for MessageCoder<T> {
    type Item = T;
    type Error = Status;

    fn encode(&mut self, item: T, to: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Otherwise the buffer doubles repeatedly from 8 KiB, copying each time.
        to.reserve(item.length());
        item.write(to).map_err(|error| Status::internal(error.to_string()))
    }
}

impl<T: Frame> Decoder for MessageCoder<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, from: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        Ok(Some(T::read(from)?))
    }
}
