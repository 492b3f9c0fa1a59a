//! The gRPC API: requests, responses, clients and servers, and the rules of each method.
//!
//! The messages refer to the objects of `swarm-api`. Crates that neither make nor serve calls do
//! not depend on this one, so that an edit to an RPC does not rebuild them.
#![forbid(unsafe_code)]

mod error_reason;
mod grpc;
mod log_message;
mod node_info;
mod person;
mod redact;
mod revealed_variables;
mod shared_changes;
mod stack_part_name;
mod state_version;

pub mod accept;
pub mod audit;
pub mod backup_errors;
pub mod decoded_size;
pub mod history;
pub mod impersonation;
pub mod log_tail;
pub mod patch;
pub mod replica_read;
pub mod request_id;
pub mod schema;
pub mod version_skew;

/// Code generated from `proto/rpc`.
#[allow(clippy::all, clippy::restriction, missing_docs, rustdoc::all, reason = "generated code")]
mod generated {
    tonic::include_proto!("swarm.v1");
}

pub use generated::*;

/// All requests, responses and objects, for modules that use many of them.
pub mod prelude {
    pub use swarm_api::*;

    pub use crate::generated::*;
}
