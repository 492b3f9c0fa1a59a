//! Delivery errors.

use std::error::Error;
use std::io;

/// Error from delivering a batch. The messages do not contain credentials.
#[derive(Debug, thiserror::Error)]
pub enum DeliveryError {
    /// The receiver closed the connection after reading everything that had arrived.
    #[error("the receiver closed the connection")]
    Closed,
    /// The receiver will never accept this batch.
    #[error("the receiver rejected the logs with status {0}")]
    Rejected(reqwest::StatusCode),
    #[error("the receiver responded with status {0}")]
    Status(reqwest::StatusCode),
    #[error("the receiver did not respond in time")]
    Timeout(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Tls(#[from] rustls::Error),
    #[error(transparent)]
    Http(reqwest::Error),
    #[error(transparent)]
    Task(#[from] tokio::task::JoinError),
}

impl DeliveryError {
    /// Returns the message followed by those of its sources.
    pub fn with_causes(&self) -> String {
        let causes = std::iter::successors(self.source(), |error| (*error).source());
        causes.fold(self.to_string(), |message, cause| format!("{message}: {cause}"))
    }
}

impl From<reqwest::Error> for DeliveryError {
    fn from(error: reqwest::Error) -> Self {
        Self::Http(error.without_url())
    }
}
