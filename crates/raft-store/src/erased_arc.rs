//! Type-erased [`Arc`] that reduces compile time.
//!
//! The compiler proves [`Send`] separately for the captures of every RPC method. With the Raft
//! library's types, these proofs took half of the manager crate's compile time. This wrapper checks
//! [`Send`] and [`Sync`] once, on construction, and hides the inner type from later checks.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

/// Shared pointer with an erased value type. Dereferencing costs one type ID comparison.
pub(crate) struct ErasedArc<T> {
    value: Arc<dyn Any + Send + Sync>,
    // A function pointer is `Send` regardless of its return type.
    marker: PhantomData<fn() -> T>,
}

impl<T: Send + Sync + 'static> ErasedArc<T> {
    pub(crate) fn new(value: T) -> Self {
        Self { value: Arc::new(value), marker: PhantomData }
    }
}

impl<T> Clone for ErasedArc<T> {
    fn clone(&self) -> Self {
        Self { value: Arc::clone(&self.value), marker: PhantomData }
    }
}

impl<T: 'static> Deref for ErasedArc<T> {
    type Target = T;

    fn deref(&self) -> &T {
        #[expect(
            clippy::expect_used,
            reason = "`new` is the only constructor and always stores a `T`"
        )]
        self.value.downcast_ref().expect("value should have type T")
    }
}
