//! Helpers for end-to-end tests: lab clusters, commands, containers and polling.
//!
//! A cluster and all of its resources are removed on drop, even if the test fails.
#![forbid(unsafe_code)]
#![allow(
    clippy::expect_used,
    clippy::unwrap_used,
    clippy::panic,
    reason = "test helpers panic on failure"
)]

mod cases;
mod cluster;
mod command;
mod confinement;
mod container;
pub mod docker;
mod external;
mod fast_path;
mod flood;
mod git_server;
mod http;
mod image;
mod isolation;
mod kernel_state;
mod panics;
mod planted;
pub mod postgres_ha;
mod receiver;
mod registry;
mod relay;
mod release;
mod s3;
mod shell;
mod signing;
mod ssh_hosts;
mod stamp;
mod tasks;
mod terminal;
mod traffic;
mod wait;

pub use cases::run_cases;
pub use cluster::Cluster;
pub use command::{Outcome, binary, workspace};
pub use confinement::assert_confined;
pub use container::Container;
pub use external::{BackgroundProcess, find_on_path, find_tool};
pub use flood::{Flood, ResponseCounts};
pub use git_server::GitServer;
pub use http::{HttpConnection, HttpResponse, fetch, get};
pub use image::{
    APPLICATIONS, application, busybox, databases, debian, etcd, mysql, postgres, postgres_18,
    traefik,
};
pub use isolation::isolate_network;
pub use kernel_state::check_kernel_state;
pub use planted::write_vulnerability_database;
pub use receiver::{Receiver, Recorder};
pub use registry::{AuthRegistry, REGISTRY_ADDR, Registry};
pub use relay::Relay;
pub use s3::S3Server;
pub use signing::{OTHER_KEY, SignedImages, TRUSTED_KEY, TestImage};
pub use ssh_hosts::SshHosts;
pub use stamp::{StampedBinaries, write_executable};
pub use tasks::TaskRow;
pub use terminal::Terminal;
pub use traffic::{LoadReport, Target, under_load, under_route_load};
pub use wait::{DEFAULT_TIMEOUT, eventually, eventually_within};
