//! `swarmctl`, the cluster command-line client. Converts flags to API requests and prints responses
//! as tables or JSON.
//!
//! `commands` has a module for each noun, with one file per command. Commands parse arguments with
//! `input`, call the SDK through `client`, and print with `view` and `output`. All decisions are
//! left to the managers.
#![forbid(unsafe_code)]

mod batch;
mod cli;
mod client;
mod commands;
mod completion;
pub mod error;
mod frontend;
mod input;
mod output;
pub mod program;
mod provision;
mod registry_auth;
mod view;

pub use cli::{Cli, is_run_command, run};
pub use completion::{COMPLETE_COMMAND, complete};
// Exported for fuzzing.
pub use output::template;

use swarm_api::text::natural_sort;
