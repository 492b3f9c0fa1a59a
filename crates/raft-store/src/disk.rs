//! Persistent storage for a replica: a database for the log and atomically replaced files, both
//! encrypted.

pub(crate) mod backend;
pub(crate) mod database;
pub(crate) mod keys;
pub(crate) mod platform;
#[cfg(feature = "simulation")]
pub(crate) mod processor;
pub(crate) mod redb;
pub(crate) mod seal;
#[cfg(feature = "simulation")]
pub(crate) mod simulated;
#[cfg(feature = "sled")]
pub(crate) mod sled;
