//! Limits on what clients can consume. See `docs/reference/http-protocols.md`.

use std::time::Duration;

use rustix::process::{Resource, getrlimit};

/// Maximum size of the request line and headers.
pub const MAX_HEADER_BYTES: usize = 64 * 1024;
/// Maximum number of headers in a request or a response. This is nginx's limit for requests.
pub const MAX_HEADERS: usize = 1000;
/// Maximum number of concurrent requests on an HTTP/2 connection.
pub const MAX_STREAMS_PER_CONNECTION: u32 = 128;

const MAX_CONNECTIONS: usize = 32_768;
/// One descriptor for the client, one for the task, and a share of those that HTTP/2 streams and
/// idle pools use.
const DESCRIPTORS_PER_CONNECTION: u64 = 3;

/// Limits on connections and their timeouts.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Maximum number of client connections.
    pub connections: usize,
    /// Maximum number of connections from one IPv4 address or IPv6 /64 network, unless it is a
    /// trusted proxy.
    pub connections_per_client: usize,
    /// Maximum number of concurrent HTTP/2 requests, not counting the first of each connection.
    pub streams: usize,
    /// The share of `streams` that one client can use, unless it is a trusted proxy.
    pub streams_per_client: usize,
    /// Maximum size of the response data that waits for one client, unless it is a trusted proxy.
    pub unsent_bytes_per_client: usize,
    /// Maximum number of requests that a connection can cancel before their response in one
    /// `check_interval`.
    pub cancellations: u32,
    /// Maximum time for the headers of a request. For the first request, it includes the TLS
    /// handshake.
    pub header_timeout: Duration,
    /// Maximum time between requests.
    pub idle_timeout: Duration,
    /// Maximum time for which a client accepts no data.
    pub send_timeout: Duration,
    /// Maximum time between requests on an HTTP/1.1 connection during a shutdown.
    pub shutdown_idle_timeout: Duration,
    /// Interval at which each connection's timeouts are checked. A timeout can be late by up to two
    /// intervals.
    pub check_interval: Duration,
}

impl Default for Limits {
    /// Returns the default limits. They are lower if the process cannot open enough files.
    fn default() -> Self {
        let descriptors = getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX);
        let possible = usize::try_from(descriptors / DESCRIPTORS_PER_CONNECTION);
        let connections = possible.unwrap_or(usize::MAX).min(MAX_CONNECTIONS);

        Self {
            connections,
            connections_per_client: (connections / 2).min(4096),
            streams: 32_768,
            streams_per_client: 4096,
            unsent_bytes_per_client: 128 << 20,
            cancellations: 500,
            header_timeout: Duration::from_secs(15),
            // Longer than the 60 seconds of common load balancers, so that they close idle
            // connections first.
            idle_timeout: Duration::from_secs(90),
            send_timeout: Duration::from_secs(60),
            shutdown_idle_timeout: Duration::from_secs(5),
            check_interval: Duration::from_secs(5),
        }
    }
}
