//! The cluster as web pages: what runs where, live, and what may be done with it.
//!
//! Pages are made here as HTML, and a small script keeps them as the cluster is. Whatever they show or change goes through the
//! services that `swarmctl` uses, in the name of who has logged in: the managers judge what he may do.
//!
//! - [`site`]: the server: who is let in, and what each address answers.
//! - [`session`]: who is logged in; [`line`]: how he speaks with the managers.
//! - [`mirror`]: a copy of the cluster for all pages, and how old it is; [`cluster`]: questions about it.
//! - [`view`]: what pages show of it; [`live`]: sends what has changed.
//! - [`page`]: what is around that; [`panel`]: parts that are asked for by themselves; [`plot`]: curves.
//! - [`action`], [`logs`], [`terminal`]: what users do with services, nodes and containers.
#![forbid(unsafe_code)]

mod action;
mod asset;
mod cache;
mod cluster;
mod connection;
mod live;
mod logs;
mod page;
mod panel;
mod plot;
mod server;
mod session;
mod terminal;
mod view;

pub use connection::{Connect, Connection};
pub use server::challenge::{Authenticator, Proof};
pub use server::deploy::{Deploy, DeployFuture, Deployment};
pub use server::{Busy, Server, ServerConfig};
pub use session::User;
