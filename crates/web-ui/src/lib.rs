//! Web UI for monitoring and managing the cluster.
//!
//! Pages are rendered on the server as HTML, and a small script applies live updates. All reads and
//! changes use the same gRPC services as `swarmctl`, on behalf of the logged-in user, so the
//! managers enforce authorization.
//!
//! - `server`: HTTP server, authentication and routes.
//! - `session`: user sessions; `permissions`: the controls that a user is offered.
//! - `cache`: cluster state shared by all pages; `cluster`: queries on that state.
//! - `view`: page content; `live`: incremental updates.
//! - `page`: page layout; `panel`: separately loaded fragments; `plot`: charts.
//! - `stack`: the pages of stacks, including the Compose editor.
//! - `action`, `logs`, `terminal`: operations on services, nodes and containers.
#![forbid(unsafe_code)]

mod action;
mod asset;
mod cache;
mod cluster;
mod live;
mod logs;
mod page;
mod panel;
mod permissions;
mod plot;
mod server;
mod session;
mod stack;
mod terminal;
mod view;

pub use server::authenticator::{Authenticator, SingleSignOn, TicketForm};
pub use server::login::IssuedContext;
pub use server::{BusyFlag, Server, ServerConfig};
pub use session::User;
pub use stack::deployer::Deployer;
