//! Signals, with the interface of `tokio::signal::unix`.

pub use tokio::signal::unix::{Signal, SignalKind, signal};
