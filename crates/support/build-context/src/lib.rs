//! Incremental transfer of build contexts, and the node's cache of them. See
//! `docs/design/images.md`.
//!
//! A client lists its files as [`Entry`] values. The node compares them with its copy from the
//! previous build, requests the files that differ, and hashes them as they arrive. The result is a
//! [`Snapshot`], which does not change while a build uses it.
//!
//! - [`scan`]: lists a directory on the client.
//! - [`wire`]: the encoding for `swarmctl` and followed stacks. Docker's clients send the same
//!   information in BuildKit's protocol, which the builder translates.
//! - `listing`: validates the untrusted entries.
//! - `transfer`: receives the changed files; `update`: applies a listing to a directory.
//! - `cache`: the stored contexts; `directory`: the files and the index of one of them.
//!
//! All functions perform blocking I/O. The node's side is compiled only for Linux.
#![forbid(unsafe_code)]

#[cfg(target_os = "linux")]
mod cache;
#[cfg(target_os = "linux")]
mod directory;
mod entry;
#[cfg(target_os = "linux")]
mod error;
#[cfg(target_os = "linux")]
mod listing;
pub mod scan;
#[cfg(test)]
mod tests;
#[cfg(target_os = "linux")]
mod transfer;
#[cfg(target_os = "linux")]
mod update;
pub mod wire;

#[cfg(target_os = "linux")]
pub use cache::{ContextCache, ContextKey, ContextRecord, Snapshot};
pub use entry::{CAPABILITY_XATTR, Entry, Kind, file_digest, is_settled, read_capabilities};
#[cfg(target_os = "linux")]
pub use error::ContextError;
#[cfg(target_os = "linux")]
pub use listing::Entries;
#[cfg(target_os = "linux")]
pub use transfer::{IncomingFile, Transfer, TransferStats};
