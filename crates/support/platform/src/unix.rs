//! Linux and macOS.

pub mod fs;
pub mod path;
pub mod process;
pub mod signal;
pub mod socket;
pub mod terminal;
