//! The error of a step in a sequence of system calls.
//!
//! Callers only report such an error, so it consists of the step's description and its cause.
//! Invalid input and violated rules have an enum in the module that detects them.

use std::borrow::Cow;
use std::error::Error;

/// A failed operation, displayed as `OPERATION: SOURCE`.
#[derive(Debug, thiserror::Error)]
#[error("{operation}: {source}")]
pub struct OperationError {
    /// A description such as `failed to open /dev/null`, or the name of the system call.
    operation: Cow<'static, str>,
    /// The error of the library that made the call: std, nix, rustix or pathrs.
    source: Box<dyn Error + Send + Sync>,
}

impl OperationError {
    pub(crate) fn new(
        operation: impl Into<Cow<'static, str>>,
        source: impl Error + Send + Sync + 'static,
    ) -> Self {
        Self { operation: operation.into(), source: Box::new(source) }
    }
}

/// Names the operation that produced a result.
pub(crate) trait Context<T> {
    fn context(self, operation: &'static str) -> Result<T, OperationError>;

    /// Like [`Self::context`], for a description that is only formatted on failure.
    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T, OperationError>;
}

impl<T, E: Error + Send + Sync + 'static> Context<T> for Result<T, E> {
    fn context(self, operation: &'static str) -> Result<T, OperationError> {
        self.map_err(|source| OperationError::new(operation, source))
    }

    fn with_context(self, operation: impl FnOnce() -> String) -> Result<T, OperationError> {
        self.map_err(|source| OperationError::new(operation(), source))
    }
}
