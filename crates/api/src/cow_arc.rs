//! Copy-on-write wrapper that shares one message between many objects. Cloning only increments a reference count. Tasks
//! use it for their service's task spec (see `build.rs`). The wire and disk encoding is that of the wrapped message.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use prost::bytes::{Buf, BufMut};
use prost::encoding::{DecodeContext, WireType};
use prost::{DecodeError, Message};

/// A shared `M` that is cloned on write.
#[derive(Clone, Default)]
pub struct CowArc<M>(Arc<M>);

impl<M> CowArc<M> {
    /// Returns whether both values point to the same allocation.
    pub fn ptr_eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl<M> From<M> for CowArc<M> {
    fn from(message: M) -> Self {
        Self(Arc::new(message))
    }
}

impl<M> Deref for CowArc<M> {
    type Target = M;

    fn deref(&self) -> &M {
        &self.0
    }
}

/// Clones the message first if it is shared.
impl<M: Clone> DerefMut for CowArc<M> {
    fn deref_mut(&mut self) -> &mut M {
        Arc::make_mut(&mut self.0)
    }
}

impl<M: PartialEq> PartialEq for CowArc<M> {
    fn eq(&self, other: &Self) -> bool {
        self.ptr_eq(other) || *self.0 == *other.0
    }
}

impl<M: fmt::Debug> fmt::Debug for CowArc<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<M: Message + Clone + Default> Message for CowArc<M> {
    fn encode_raw(&self, buffer: &mut impl BufMut) {
        self.0.encode_raw(buffer);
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
        self.0.encoded_len()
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
    fn clones_share_allocation() {
        let spec = CowArc::from(TaskSpec::default());
        assert!(spec.ptr_eq(&spec.clone()));
        assert!(!spec.ptr_eq(&TaskSpec::default().into()));
    }
}
