//! `swarmctl`, the cluster command-line client. Converts flags to API requests and prints responses as tables or JSON.
//!
//! [`commands`] has a module for each noun, with one file per command. Contexts are the only local state; all decisions are left
//! to the managers.
#![forbid(unsafe_code)]

mod age;
mod archive;
mod cli;
mod client;
mod commands;
mod completion;
mod dry_run;
pub mod error;
mod fan_out;
mod filter;
mod input;
mod inspect;
mod json_progress;
mod labels;
mod listing;
mod output;
mod output_format;
mod progress;
mod registry_auth;
mod table;
mod target;
mod task_list;
mod template;
mod terminal;
mod unsupported;
mod usage;

pub use cli::{Cli, is_run_command, run};
pub use completion::{COMPLETE_COMMAND, complete};

use swarm_api::natural_sort;
