//! Container network setup, shared by tasks and standalone containers. A sandbox is a container's
//! network namespace together with its addresses, host ports and DNS resolver.
//!
//! A daemon has one [`Sandboxes`], which is independent of cluster membership. The owner of a
//! container selects its networks and provides their DNS records.
//!
//! - [`network`]: node-local networks, including `bridge`; `allocator`: their addresses.
//! - `sandboxes`: sandbox creation and removal, the DNS server, and periodic repair.
//! - `repair_counters`: repair logging and statistics.
#![forbid(unsafe_code)]

mod allocator;
mod error;
pub mod network;
mod repair_counters;
mod sandboxes;

pub use allocator::AddressRequest;
pub use error::SandboxError;
pub use sandboxes::{
    InstanceSpec, NetOpener, OpenNetError, ResolverConfig, Sandboxes, SandboxesConfig,
};
pub use swarm_dns::resolv_conf::DnsOverrides;
pub use swarm_dns::supervisor::DnsProcessConfig;
pub use swarm_overlay_net::{PortRange, SandboxConfig};
