//! Resource allocator: network subnets and VXLAN IDs, service virtual IPs and published ports, and
//! task and node addresses.
//!
//! Allocation state is derived from the objects. An unreferenced address is free, so addresses
//! cannot leak. The caller reports an [`AllocationError`] in the status of the pending tasks. The
//! control API has already rejected conflicting user requests. Networks with automatically
//! allocated subnets get an additional subnet when they are exhausted.

mod address_pool;
mod error;
mod free_subnet;
mod ingress;
mod ipv6;
mod network;
mod node;
mod pool;
mod port;
mod service;
mod static_address;
mod subnet;
mod task;
mod usage;

pub use error::AllocationError;
pub use free_subnet::host_routes;
pub use ingress::ingress_address_error;
pub(crate) use ingress::join_ingress;
pub(crate) use network::{allocate_networks, release_networks};
pub(crate) use node::{attach_node, needs_node_attachment};
pub(crate) use pool::{IpPools, network_name};
pub use port::DYNAMIC_PORTS;
pub(crate) use service::allocate_service;
pub(crate) use static_address::has_obsolete_address;
pub use static_address::holds_address;
pub(crate) use task::{allocate_address, attach_task, claim_address};
pub use usage::{AddressUsage, address_usage};
