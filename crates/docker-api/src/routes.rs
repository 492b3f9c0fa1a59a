//! The route [`table`] and its handlers, grouped by resource as in the Docker Engine API reference.

mod auth;
mod build;
mod buildkit;
mod commit;
mod configs;
mod containers;
mod distribution;
mod events;
mod exec;
mod images;
mod networks;
mod nodes;
mod plugins;
mod secrets;
mod services;
mod swarm;
mod system;
pub mod table;
mod tasks;
mod volumes;
