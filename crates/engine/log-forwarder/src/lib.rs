//! Log drivers: forwards container logs to syslog, journald, Fluentd, GELF, Loki and OTLP
//! receivers.
//!
//! A container writes only to its local log. For each receiver, a follower reads that log from a
//! stored position, so a slow or unavailable receiver never blocks the container, and memory use
//! does not depend on the backlog.

#![forbid(unsafe_code)]

mod defaults;
mod error;
mod export;
mod follower;
mod forwarder;
mod http;
mod options;
mod origin;
pub mod problems;
mod protocol;
mod sink;
mod socket;
mod source;
mod stats;
mod tls;
mod unconfirmed;

pub use defaults::DefaultDriver;
pub use forwarder::{ForwarderConfig, LogForwarder};
pub use stats::DriverStats;
