//! The objects of a cluster: the protobuf messages that are stored, replicated and dispatched, with
//! their accessors and the rules that managers, nodes and clients share. This crate performs no I/O
//! and contains no orchestration logic.
//!
//! An edit here rebuilds nearly everything. Requests and services therefore belong in `swarm-rpc`,
//! and the validation of whole specs in `swarm-spec`.
#![forbid(unsafe_code)]

// The parts that all objects have.
pub mod cow_arc;
pub mod id;
pub mod limits;
pub mod name;
pub mod object;
mod redact;
pub mod schema;
pub mod time;

// The subjects.
pub mod cluster;
pub mod container;
pub mod image;
pub mod ingress;
pub mod network;
pub mod service;
pub mod stack;
pub mod text;
pub mod volume;

/// Code generated from `proto/api`.
#[allow(clippy::all, missing_docs, rustdoc::all, reason = "generated code")]
mod generated {
    include!(concat!(env!("OUT_DIR"), "/swarm.v1.rs"));
}

pub use generated::*;
pub use network::driver::Driver;
pub use object::TASK_LABEL;
pub use redact::{HIDDEN, REDACTED};
