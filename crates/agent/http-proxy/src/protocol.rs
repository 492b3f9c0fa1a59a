//! Control protocol between `swarmd` and `swarmd-proxy`.
//!
//! During an upgrade the two are from different releases, so changes must be backward compatible.

pub mod update;

use std::io;
use std::os::fd::BorrowedFd;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde::{Deserialize, Serialize};
use swarm_api::HttpTraffic;
use swarm_supervisor::{BinaryId, Protocol};

use crate::client::Scheme;
use crate::metrics::ProcessMetrics;

/// Name of the proxy's binary.
pub const PROGRAM: &str = "swarmd-proxy";
/// Names of the access log files in the log directory, oldest first.
pub const ACCESS_LOG_FILES: [&str; 2] = ["access.log.1", "access.log"];
/// Maximum size of a datagram on the socket for wake requests. It contains one service ID.
pub const MAX_WAKE_BYTES: usize = 64;

/// Request from the daemon.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// Returns [`Response::status`].
    Status,
    /// Passes the datagram socket to which the proxy sends the IDs of the services that it holds
    /// requests for.
    SetWakeSocket,
    /// Passes a listening socket, which replaces the previous one for the scheme.
    Serve(Scheme),
    /// Returns the listening socket for the scheme, if there is one.
    Listener(Scheme),
    /// Changes the configuration. The last part returns [`Response::config_errors`].
    Update(update::Update),
    /// Returns [`Response::draining_tasks`].
    Draining,
    /// Returns [`Response::traffic`].
    TakeTraffic,
    /// Returns [`Response::metrics`].
    Metrics,
    /// Closes the listeners, and exits when the connections have ended.
    Retire,
    /// Exits immediately.
    Stop,
}

/// Response to every request.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Response {
    /// Reason why the request was rejected.
    pub error: Option<String>,
    pub status: Status,
    /// The invalid parts of the configuration.
    pub config_errors: Vec<String>,
    /// IDs of the tasks that are no longer backends, but still process requests.
    pub draining_tasks: Vec<String>,
    /// Encoded [`HttpTraffic`] since the previous request for it.
    pub traffic: Vec<String>,
    pub metrics: ProcessMetrics,
}

/// Properties of a process that decide whether it must be replaced.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Status {
    pub binary_id: BinaryId,
    /// See [`namespace_id`].
    pub namespace_id: u64,
    /// Whether the process has received [`Request::Retire`].
    pub is_retiring: bool,
}

impl Protocol for Request {
    type Response = Response;
    const BINARY: &'static str = PROGRAM;
    const STOP: Self = Self::Stop;
    const PING: Self = Self::Status;

    fn error(response: &Response) -> Option<&str> {
        response.error.as_deref()
    }
}

impl Response {
    /// Decodes [`Self::traffic`].
    pub fn decode_traffic(&self) -> io::Result<Vec<HttpTraffic>> {
        self.traffic.iter().map(|text| decode(text)).collect()
    }
}

/// Returns the number that identifies a namespace for as long as it exists.
pub fn namespace_id(namespace: BorrowedFd<'_>) -> io::Result<u64> {
    Ok(rustix::fs::fstat(namespace)?.st_ino)
}

/// Encodes a protobuf message for a JSON string.
pub(crate) fn encode(message: &impl prost::Message) -> String {
    BASE64_STANDARD.encode(message.encode_to_vec())
}

fn decode<T: prost::Message + Default>(text: &str) -> io::Result<T> {
    let bytes = BASE64_STANDARD.decode(text).map_err(io::Error::other)?;
    T::decode(bytes.as_slice()).map_err(io::Error::other)
}
