//! Copy-on-write wrapper that shares one message between many objects. Cloning only increments a
//! reference count. Tasks use it for their service's task spec (see `build.rs`). The wire and disk
//! encoding is that of the wrapped message.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, OnceLock};

use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};

/// A shared `M` that is cloned on write.
#[derive(Clone, Default)]
pub struct CowArc<M>(Arc<Shared<M>>);

#[derive(Clone, Default)]
struct Shared<M> {
    message: M,
    /// The encoded message, so that it is not encoded again for each object that shares it.
    encoded: OnceLock<Box<[u8]>>,
}

impl<M: Message> CowArc<M> {
    fn encoded(&self) -> &[u8] {
        self.0.encoded.get_or_init(|| self.0.message.encode_to_vec().into())
    }
}

impl<M> CowArc<M> {
    /// Returns whether both values point to the same allocation.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<M> From<M> for CowArc<M> {
    fn from(message: M) -> Self {
        Self(Arc::new(Shared { message, encoded: OnceLock::new() }))
    }
}

impl<M> Deref for CowArc<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0.message
    }
}

/// Clones the message first if it is shared.
impl<M: Clone> DerefMut for CowArc<M> {
    fn deref_mut(&mut self) -> &mut M {
        let shared = Arc::make_mut(&mut self.0);
        shared.encoded.take();
        &mut shared.message
    }
}

impl<M: PartialEq> PartialEq for CowArc<M> {
    fn eq(&self, other: &Self) -> bool {
        self.ptr_eq(other) || self.0.message == other.0.message
    }
}

impl<M: fmt::Debug> fmt::Debug for CowArc<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.message.fmt(f)
    }
}

impl<M: Message + Clone + Default> Message for CowArc<M> {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        buffer.put_slice(self.encoded());
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buffer: &mut impl Buf,
        context: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.deref_mut().merge_field(tag, wire_type, buffer, context)
    }

    fn encoded_len(&self) -> usize {
        self.encoded().len()
    }

    fn clear(&mut self) {
        *self = Self::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Task, TaskSpec};

    #[test]
    fn encoding_matches_wrapped_message() {
        let spec = TaskSpec { force_update: 7, ..TaskSpec::default() };
        let task = Task { spec: Some(spec.clone().into()), ..Task::default() };
        let decoded = Task::decode(&*task.encode_to_vec()).unwrap();
        assert_eq!(decoded, task);
        assert_eq!(CowArc::<TaskSpec>::decode(&*spec.encode_to_vec()).unwrap(), spec.into());
    }

    #[test]
    fn write_invalidates_the_encoding() {
        let original = CowArc::from(TaskSpec { force_update: 7, ..TaskSpec::default() });
        let (before, mut copy) = (original.encode_to_vec(), original.clone());
        for value in [8, 300] {
            copy.force_update = value;
            assert_eq!(copy.encode_to_vec(), TaskSpec::encode_to_vec(&copy));
        }
        assert_eq!(original.encode_to_vec(), before);
    }

    #[test]
    fn clones_share_allocation() {
        let spec = CowArc::from(TaskSpec::default());
        assert!(spec.ptr_eq(&spec.clone()));
        assert!(!spec.ptr_eq(&TaskSpec::default().into()));
    }
}
