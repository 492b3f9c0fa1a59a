//! What runs on the manager that leads, for as long as it leads: the parts that are started with each term, and how
//! other managers reach them.

pub(crate) mod audit_forwarder;
pub(crate) mod bootstrap;
pub(crate) mod dispatcher;
pub(crate) mod logs;
pub(crate) mod proxy;
mod standby;
pub(crate) mod state;
pub(crate) mod term;
mod transfer;
pub(crate) mod usage;
