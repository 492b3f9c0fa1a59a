//! A Protobuf codec that does not depend on the type of the messages that it sends.

use prost::Message;
use prost::bytes::{Buf, BufMut, Bytes};
use tonic::Status;
use tonic::codec::{DecodeBuf, Decoder, EncodeBuf, Encoder};

use crate::version_skew;

/// A message of any type that is about to be sent.
pub struct Outgoing(Box<dyn Encode>);

impl Outgoing {
    pub fn new<M: Message + 'static>(message: M) -> Self {
        Self(Box::new(message))
    }

    pub(super) fn encoded_len(&self) -> usize {
        self.0.length()
    }

    pub(super) fn append_to(&self, buffer: &mut Vec<u8>) {
        self.0.append_to(buffer);
    }
}

trait Encode: Send + Sync {
    fn length(&self) -> usize;
    fn append_to(&self, buffer: &mut Vec<u8>);
}

impl<M: Message> Encode for M {
    fn length(&self) -> usize {
        self.encoded_len()
    }

    fn append_to(&self, buffer: &mut Vec<u8>) {
        self.encode_raw(buffer);
    }
}

/// Decodes a message. Invalid data has the code `Internal`, as the gRPC specification requires.
pub fn decode<M: Message + Default>(data: Bytes) -> Result<M, Status> {
    match M::decode(data) {
        Ok(message) => Ok(message),
        Err(error) => Err(Status::internal(error.to_string())),
    }
}

/// Like [`decode`], but fails if the message has unknown fields. The sender uses the same encoder,
/// so only dropped fields make the message shorter.
pub fn decode_strictly<M: Message + Default>(data: Bytes) -> Result<M, Status> {
    let length = data.len();
    let message: M = decode(data)?;
    if message.encoded_len() < length {
        return Err(version_skew::unknown_fields_error());
    }
    Ok(message)
}

/// Sends [`Outgoing`] messages and receives values of type `T`.
pub struct Codec<T> {
    decode: fn(Bytes) -> Result<T, Status>,
}

impl Codec<Bytes> {
    /// Returns a codec that leaves it to the caller to [`decode`] the received message.
    pub fn raw() -> Self {
        Self { decode: Ok }
    }
}

impl<M: Message + Default> Codec<M> {
    /// Returns a codec that decodes each received message.
    pub fn typed() -> Self {
        Self { decode }
    }

    /// Like [`Self::typed`], but uses [`decode_strictly`].
    pub fn strict() -> Self {
        Self { decode: decode_strictly }
    }
}

impl<T: Send + 'static> tonic::codec::Codec for Codec<T> {
    type Encode = Outgoing;
    type Decode = T;
    type Encoder = OutgoingEncoder;
    type Decoder = Self;

    fn encoder(&mut self) -> OutgoingEncoder {
        OutgoingEncoder
    }

    fn decoder(&mut self) -> Self {
        Self { decode: self.decode }
    }
}

impl<T> Decoder for Codec<T> {
    type Item = T;
    type Error = Status;

    fn decode(&mut self, buffer: &mut DecodeBuf<'_>) -> Result<Option<T>, Status> {
        // Despite its name, this splits tonic's buffer without copying it.
        let data = buffer.copy_to_bytes(buffer.remaining());
        (self.decode)(data).map(Some)
    }
}

pub struct OutgoingEncoder;

impl Encoder for OutgoingEncoder {
    type Item = Outgoing;
    type Error = Status;

    fn encode(&mut self, message: Outgoing, buffer: &mut EncodeBuf<'_>) -> Result<(), Status> {
        // Encoding directly into `buffer` would compile the encoder of every message type again.
        let mut data = Vec::with_capacity(message.encoded_len());
        message.append_to(&mut data);
        buffer.put_slice(&data);
        Ok(())
    }
}
