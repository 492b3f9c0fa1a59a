//! The fuzz targets of `cargo xtask fuzz`, one per public module.
//!
//! They are a library, so that every build of the workspace checks them against the code that they
//! test. Only the entry points in `bin` need libFuzzer. Each is a separate program, because
//! libFuzzer scans all coverage counters of its program after every input.
#![forbid(unsafe_code)]
#![allow(
    clippy::expect_used,
    clippy::panic,
    reason = "a fuzz target reports a failure by panicking"
)]

pub mod archive;
pub mod compose;
pub mod dns;
pub mod dockerfile;
mod generator;
pub mod layer;
pub mod log;
pub mod path;
pub mod registry;
pub mod request;
pub mod signature;
pub mod sops;
mod store;
pub mod template;
pub mod tunnel;
