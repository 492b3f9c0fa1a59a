//! Parsers and rules for what users specify: validation, permissions, redaction, routes, mounts, log
//! drivers and filters. Managers enforce the rules, and clients use them to report errors early.
//!
//! This crate performs no I/O. A module that has the same name as one in `swarm-api` re-exports
//! that module, so a file needs only one of the two.
#![forbid(unsafe_code)]

pub mod backup_location;
pub mod canary;
pub mod data_path;
pub mod detach_keys;
pub mod file_target;
pub mod filter;
pub mod hosts;
pub mod kernel;
pub mod log_driver;
pub mod mount;
pub mod permission;
pub mod redact;
pub mod resource;
pub mod route;
pub mod runnable;
pub mod sops;
pub mod spec_diff;
#[cfg(test)]
mod tests;
pub mod volume;
pub mod volume_credentials;
