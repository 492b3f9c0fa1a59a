//! Embedded DNS server, available to containers at 127.0.0.11. Resolves names on the container's
//! networks from memory and forwards all other queries upstream. The server runs as a separate
//! process (`swarmd-dns`) so that it survives daemon restarts. The agent starts the process, opens
//! sockets in each container's network namespace, and passes them to the process.
//!
//! The agent also provides the DNS records: it builds a [`Zone`] for each network and sends it to
//! the process.
//!
//! - [`zone`]: DNS records for a single network.
//! - [`catalog`]: all zones on this node.
//! - [`lookup`](mod@lookup): name lookup across a list of zones (no I/O).
//! - [`handler`]: query decoding and response encoding (no I/O).
//! - [`forward`]: query forwarding to upstream servers.
//! - [`cache`]: TTL-based cache of upstream responses (no I/O).
//! - [`resolver`]: per-container UDP and TCP listeners.
//! - [`unknown_names`]: the names that a container has looked up in vain (no I/O).
//! - [`process`]: the server process, which runs all resolvers and PROXY protocol relays on a node.
//! - [`broker`]: the privileged child of that process, which creates sockets in containers.
//! - [`protocol`]: control protocol between the daemon and the server.
//! - [`supervisor`]: process supervision in the daemon.
//! - [`resolv_conf`], [`host_config`]: resolver configuration for containers and the host.
//! - [`stub`]: stub resolver that queries the server like a containerized application.
#![forbid(unsafe_code)]

pub mod broker;
pub mod cache;
pub mod catalog;
pub mod forward;
pub mod handler;
pub mod host_config;
pub mod lookup;
mod message;
pub mod process;
pub mod program;
pub mod protocol;
pub mod resolv_conf;
pub mod resolver;
pub mod stub;
pub mod supervisor;
pub mod unknown_names;
pub mod zone;

pub use cache::Cache;
pub use catalog::Catalog;
pub use forward::Origin;
pub use lookup::{LookupResult, SrvTarget, lookup};
pub use resolver::{Scope, ServeError, serve};
pub use stub::resolve;
pub use zone::{Claim, FALLBACK_STACK, SrvRecord, Zone, ZoneChange, normalize_name};
