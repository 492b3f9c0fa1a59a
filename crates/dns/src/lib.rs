//! The resolver that a container has at 127.0.0.11. It answers names of the container's networks from memory and forwards all
//! other queries. It runs in a process of its own (`swarmd-dns`), which keeps running when the daemon is restarted. The agent
//! starts that process, opens the sockets inside of the containers' namespaces and hands them over.
//!
//! The agent also decides which names exist: it makes a [`Zone`] for each network and sends it.
//!
//! - [`zone`]: the names of one network.
//! - [`catalog`]: the zones of this node.
//! - [`lookup`](mod@lookup): what a name means in a list of zones; pure.
//! - [`answer`]: decodes queries and encodes replies; pure.
//! - [`forward`]: sends other queries to upstream servers.
//! - [`cache`]: replies of upstream servers, as long as they are valid; pure.
//! - [`resolver`]: the sockets of one container.
//! - [`proxy_protocol`]: a proxy for published ports whose service wants to know the addresses of its clients.
//! - [`process`]: the resolvers and proxies of all containers of a node.
//! - [`protocol`], [`client`]: the requests of the agent to the process, and its connection.
//! - [`supervisor`]: keeps the process running, for the daemon; [`resolv_conf`], [`host_names`]: the settings of the host and of
//!   containers.
//! - [`stub`]: looks up a name as a container's program does.
#![forbid(unsafe_code)]

pub mod cache;
pub mod catalog;
pub mod client;
pub mod forward;
pub mod handler;
pub mod host_config;
pub mod lookup;
mod message;
pub mod process;
pub mod protocol;
pub mod proxy_protocol;
pub mod resolv_conf;
pub mod resolver;
pub mod stub;
pub mod supervisor;
pub mod zone;

pub use cache::Cache;
pub use catalog::Catalog;
pub use lookup::{LookupResult, SrvTarget, lookup};
pub use resolver::{Scope, ServeError, serve};
pub use stub::resolve;
pub use zone::{Claim, FALLBACK_STACK, SrvRecord, Zone, ZoneChange, normalize_name};
