//! Windows. The module `unix` documents the contract of each item.

pub mod fs;
pub mod path;
pub mod process;
pub mod signal;
pub mod socket;
pub mod terminal;
