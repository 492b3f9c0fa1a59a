//! Error type for certificate and identity operations.

use std::io;
use std::path::PathBuf;

/// An error from a certificate, key or TLS operation.
#[derive(Debug, thiserror::Error)]
pub enum CaError {
    /// A certificate, key or request could not be parsed or signed.
    #[error("{context}: {reason}")]
    Malformed {
        /// The object being parsed or created.
        context: &'static str,
        /// Cause of the failure.
        reason: String,
    },
    /// The root CA key is not available on this node. Only managers can sign.
    #[error("the root CA key is not available on this node")]
    NoKey,
    /// The node key is encrypted and requires the unlock key.
    #[error("the node key is locked")]
    Locked,
    /// The remote root CA does not match the join token. The address or the token is wrong.
    #[error(
        "remote CA does not match fingerprint: the root certificate of {addr} does not match the \
         join token (token {expected}, remote {actual}): check the address and get a new \
         token with join-token"
    )]
    RootMismatch {
        /// Address of the remote node.
        addr: String,
        /// Digest in the join token.
        expected: String,
        /// Digest of the remote root CA.
        actual: String,
    },
    /// The remote node is unreachable. The operation can be retried.
    #[error("failed to connect to {addr}: {reason}")]
    Unreachable {
        /// Address of the remote node.
        addr: String,
        /// Cause of the failure.
        reason: String,
    },
    /// The TLS handshake was rejected or interrupted.
    #[error("TLS handshake failed: {0}")]
    Handshake(String),
    /// An identity file could not be read or written.
    #[error("{}: {source}", path.display())]
    File { path: PathBuf, source: io::Error },
}

impl CaError {
    pub(crate) fn malformed(context: &'static str, reason: impl ToString) -> Self {
        Self::Malformed { context, reason: reason.to_string() }
    }
}
