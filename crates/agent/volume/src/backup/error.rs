//! Errors of backup jobs.

use std::fmt::Display;

use crate::job::{ErrorKind, JobError};

pub type Result<T, E = JobError> = std::result::Result<T, E>;

/// Returns the error for invalid data in a repository.
pub fn corrupt(detail: impl Display) -> JobError {
    let message = format!(
        "the backup repository is damaged: {detail}; see \"Repair a damaged repository\" in the \
         backup guide"
    );
    JobError::new(ErrorKind::Corrupt, message)
}

/// Returns an error that has no specific kind.
pub fn other(message: impl Display) -> JobError {
    JobError::new(ErrorKind::Other, message.to_string())
}
