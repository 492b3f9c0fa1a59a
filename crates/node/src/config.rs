//! The daemon's configuration: flags, environment variables and the configuration file, in this
//! order of precedence.
//!
//! The flags define the file. Each entry of the file is converted to a flag and parsed with the
//! command line.
//!
//! - [`key`]: the keys and their types, derived from the flags. [`file`]: the TOML syntax.
//! - [`load`]: merges the sources. [`rules`]: validation that spans several values.
//! - [`running`]: the configuration of the running daemon, and its reload.
//! - [`docker`]: conversion from Docker's `daemon.json`.

pub mod docker;
mod error;
mod file;
mod key;
mod load;
pub mod problems;
mod rules;
pub mod running;

pub use self::load::{CommandLine, Config};

#[cfg(test)]
mod tests;
