//! Lists the templates of a Git repository and the built-in ones, and converts them to Compose files.
//! It stores nothing, and clients deploy the result like any other file. See `docs/design/stacks.md`.
//!
//! Other parts: `swarm-blueprint` converts a template, in the confined process of
//! `swarm-stack-source`.
#![forbid(unsafe_code)]

mod built_in;
mod cache;
mod consent;
mod feature;
mod list;
mod render;
mod rpc;
mod source;
mod volumes;

pub use feature::Templates;
