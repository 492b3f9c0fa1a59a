//! The identity and state of a task that all workers share. Requests to a healthy task only read
//! it.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::HttpBackend;
use tokio::time::Instant;

use super::health::Health;
use super::sticky::Token;

/// A task that receives requests.
pub struct Endpoint {
    /// ID of the task.
    pub task_id: String,
    /// Address in the ingress network.
    pub address: IpAddr,
    /// Version of the service spec that the task runs.
    pub version: u64,
    /// See [`HttpBackend::port_overrides`].
    pub port_overrides: BTreeMap<u32, u32>,
    /// Value of the sticky cookie.
    pub token: Token,
    /// Recent failures.
    pub health: Health,
    added: Instant,
    startup_period: Duration,
    /// Ports that have accepted a connection.
    open_ports: Mutex<BTreeSet<u16>>,
}

impl Endpoint {
    /// Returns the endpoint of a task that may take `startup_period` to start listening.
    pub fn new(task: &HttpBackend, address: IpAddr, startup_period: Duration) -> Self {
        Self {
            task_id: task.task_id.clone(),
            address,
            version: task.spec_version,
            port_overrides: task.port_overrides.clone(),
            token: Token::of_task(&task.task_id),
            health: Health::default(),
            added: Instant::now(),
            startup_period,
            open_ports: Mutex::default(),
        }
    }

    /// Returns the address at which the task serves the routes with `port`.
    pub fn socket_address(&self, port: u16) -> SocketAddr {
        let replacement =
            self.port_overrides.get(&u32::from(port)).and_then(|&port| u16::try_from(port).ok());
        SocketAddr::new(self.address, replacement.unwrap_or(port))
    }

    /// Returns the time since the task was added, if it is in its startup period and `port` has not
    /// accepted a connection.
    pub fn starting_for(&self, port: u16) -> Option<Duration> {
        let age = self.added.elapsed();
        (age < self.startup_period && !self.open_ports.lock().contains(&port)).then_some(age)
    }

    /// Ends the startup period of a port.
    pub fn note_accepted(&self, port: u16) {
        self.open_ports.lock().insert(port);
    }
}
