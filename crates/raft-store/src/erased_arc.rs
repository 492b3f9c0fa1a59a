//! An [`Arc`] that hides from the compiler what it holds.
//!
//! For each method of an RPC service the compiler proves anew that all it captures is [`Send`]. Through the types of the
//! Raft library that proof took half of the time in which the managers' crate is compiled. It ends here: a value that is
//! put in is known to be [`Send`] and [`Sync`], and nobody has to look at it again.

use std::any::Any;
use std::marker::PhantomData;
use std::ops::Deref;
use std::sync::Arc;

/// Shares a value between threads. A look at it costs a comparison of two numbers.
pub(crate) struct ErasedArc<T> {
    value: Arc<dyn Any + Send + Sync>,
    // A function is `Send` whatever it returns.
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
        #[expect(clippy::expect_used, reason = "only `new` makes one, of a value of this type")]
        self.value.downcast_ref().expect("it holds what it was made with")
    }
}
