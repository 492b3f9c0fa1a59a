//! Networks: drivers, addresses, published ports and firewalls.

pub mod driver;
pub mod firewall;
pub mod floating_address;
pub mod interface;
pub mod nat;
mod network_policy;
pub mod port;
pub mod port_owner;
pub mod static_address;
pub mod subnet;
