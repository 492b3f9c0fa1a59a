//! The commands of `swarmctl`: one module per noun, and one file per verb. They parse flags and
//! print results.

pub mod acme;
pub mod api_client;
pub mod audit;
pub mod backup_target;
pub mod certificate;
pub mod cluster;
pub mod config;
pub mod container;
pub mod context;
pub mod dashboard;
mod data_object;
pub mod events;
pub mod image;
pub mod inspect_any;
pub mod lab;
pub mod man_pages;
pub mod manifest;
pub mod migrate;
pub mod network;
pub mod node;
pub mod notification;
pub mod plugin;
pub mod registry;
pub mod route;
pub mod scan;
pub mod secret;
pub mod service;
pub mod sso;
pub mod stack;
pub mod system;
pub mod trust;
pub mod ui;
pub mod user;
pub mod version;
pub mod volume;
