//! Cluster PKI: the root CA, join tokens, node certificates, and the TLS 1.3 configurations and
//! channels that use them.
//!
//! This crate persists only the local node's identity. Cluster membership is controlled by the
//! managers.
#![forbid(unsafe_code)]

mod backup_password;
mod caller;
mod clients;
mod connection;
mod credentials;
mod dial;
mod digest;
mod error;
pub mod http;
mod identity;
mod join;
mod key;
mod lock;
mod open_connections;
mod recovery;
pub mod registry;
mod root;
#[cfg(test)]
mod tests;
mod token;
mod traffic;
mod trust;

pub use backup_password::{repository_password, stack_archive_key, uploaded_snapshot_key};
pub use caller::{Caller, identify_caller};
pub use clients::{
    ApiTls, ClientConnection, ClientCredentials, ClientInfo, FindClient, close_gracefully,
};
pub use connection::Connection;
pub use credentials::{Credentials, FallbackRegistration};
pub use dial::{Attempt, Fallback, Transport};
pub use digest::pem_digest;
pub use error::CaError;
#[cfg(target_os = "linux")]
pub use identity::storage::{CertificateSubject, StoredIdentity};
pub use identity::{Identity, new_csr};
pub use join::{anonymous_channel, fetch_root};
pub use lock::{ParseKeyError, RecoveryKey, UnlockKey, WrapKey, WrongKey};
pub use recovery::{
    RecoveryClaim, check as check_recovery, prove as prove_recovery, recovery_channel,
};
pub use root::{BACKDATE, Root};
pub use token::{JoinToken, TokenError};
pub use traffic::{Keepalive, Traffic, configure_socket};
pub use trust::MAX_SKEW;
