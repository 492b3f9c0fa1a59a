//! Client configuration: named contexts with their credentials, and the selection of the daemon to
//! connect to.

pub mod context;
mod error;
pub mod private_file;
pub mod store;
pub mod target;

pub use error::ConfigError;
