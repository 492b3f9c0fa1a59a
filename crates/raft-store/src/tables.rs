//! Replicated state as typed in-memory tables, and the deterministic operations that modify them.

pub(crate) mod accounts;
pub(crate) mod apply;
pub(crate) mod batch;
pub(crate) mod change;
pub(crate) mod command;
pub(crate) mod decode;
pub(crate) mod history;
pub(crate) mod key;
pub(crate) mod migrate;
pub(crate) mod node_index;
pub(crate) mod object;
pub(crate) mod selector;
pub(crate) mod state;
pub(crate) mod subscription;
pub(crate) mod summary;
pub(crate) mod terms;
pub(crate) mod transaction;
pub(crate) mod version;
pub(crate) mod view;
