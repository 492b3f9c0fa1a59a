//! `swarmctl`, the cluster command-line client. Converts flags to API requests and prints responses as tables or JSON.
//!
//! Each object type has a directory with one file per command. Contexts are the only local state; all decisions are left
//! to the managers.
#![forbid(unsafe_code)]

mod age;
mod api_client;
mod audit;
mod cli;
mod client;
mod cluster;
mod completion;
mod config;
mod connection;
mod container;
mod context;
mod dry_run;
mod endpoint;
mod engine;
pub mod error;
mod events;
mod filter;
mod image;
mod input;
mod inspect;
mod inspect_any;
mod lab;
mod labels;
mod listing;
mod man_pages;
mod manifest;
mod network;
mod node;
mod output;
mod output_format;
mod private_file;
mod progress;
mod registry;
mod registry_auth;
mod retry;
mod secret;
mod service;
mod stack;
mod system;
mod table;
mod target;
mod task_list;
mod template;
mod terminal;
mod top;
mod ui;
mod unsupported;
mod usage;
mod version;
mod volume;

pub use cli::{Cli, is_run_command, run};
pub use completion::{COMPLETE_COMMAND, complete};

use swarm_api::natural_sort;
