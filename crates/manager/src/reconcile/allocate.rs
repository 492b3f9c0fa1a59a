//! What the cluster hands out: subnets and VXLAN ids of networks, virtual addresses and published ports of services,
//! addresses of tasks and nodes.
//!
//! Only the objects say what is in use: an address that no object refers to is free, so none can leak. If something cannot be
//! handed out, the caller gets the reason in words and puts it on the tasks that wait for it. `control` has
//! refused overlaps of what users ask for. Networks whose subnets are chosen here get another one when they are full.

mod address_pool;
mod free_subnet;
mod ipv6;
mod network;
mod node;
mod pool;
mod port;
mod service;
mod subnet;
mod task;
mod usage;

pub(crate) use free_subnet::host_routes;
pub(crate) use network::{allocate_networks, release_networks};
pub(crate) use node::{attach_node, needs_node_attachment};
pub(crate) use pool::Pools;
pub(crate) use service::allocate_service;
pub(crate) use task::{allocate_address, attach_task, claim_address};
pub(crate) use usage::usage;
