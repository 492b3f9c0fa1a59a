//! Containers that belong to no task: those that people and programs run on this node by themselves, as with `docker run`.
//!
//! The engine runs them, and says in its record whose they are ([`swarm_engine::Owner`]). Here is what it does not know: their
//! networks, their names, and what happens after their end. The agent never touches them, and this crate never touches those of
//! tasks. They need no cluster, and outlive the node's leaving of one.
//!
//! - [`settings`]: what is kept with each container; [`restart`]: when one is started again.
//! - [`network`]: the networks of this node.
//! - [`cluster`]: what is needed of a cluster; `guests`: containers in its networks.
//! - `start`: a container gets its network and runs; `stop`, `remove`: it ends.
//! - `links`: containers that it knows by names of its own.
//! - `connect`: it joins and leaves networks while it runs; `names`: who is found there.
//! - `dial`: connections to the programs inside.
//! - `repair`: what other programs have taken from it is put back.
//! - `supervise`: follows the ends of containers, those before the start of the daemon too.
#![forbid(unsafe_code)]

mod attachments;
pub mod cluster;
mod connect;
mod containers;
mod dial;
mod dns;
mod error;
pub mod host_config;
mod links;
mod name_generator;
pub mod network;
mod remove;
mod repair;
pub mod restart;
mod start;
mod stop;
mod supervise;

pub use containers::{Containers, ContainersConfig, NetOpener};
pub use error::ContainersError;
pub use swarm_dns::supervisor::DnsProcessConfig;
