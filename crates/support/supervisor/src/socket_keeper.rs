//! Keeps listening sockets open across daemon restarts.
//!
//! A bind mount refers to one specific socket, so recreating the socket on each daemon start would
//! permanently disconnect the containers that mount it. Instead, the small `swarmd-sockets` process
//! holds a duplicate of each socket and passes it to the next daemon. Connections wait in the
//! listen backlog during the restart.
//!
//! - [`protocol`]: messages between the daemon and the keeper process.
//! - [`process`]: main loop of the keeper process.

mod client;
pub mod process;
pub mod program;
pub mod protocol;
