//! The identity and state of a task that all workers share. Requests to a healthy task only read it.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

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
    /// Value of the sticky cookie.
    pub token: Token,
    /// Recent failures.
    pub health: Health,
    added: Instant,
    startup_period: Duration,
    has_accepted: AtomicBool,
    has_spoken_http2: AtomicBool,
}

impl Endpoint {
    /// Returns the endpoint of a task that may take `startup_period` to start listening.
    pub fn new(task: &HttpBackend, address: IpAddr, startup_period: Duration) -> Self {
        Self {
            task_id: task.task_id.clone(),
            address,
            version: task.spec_version,
            token: Token::of_task(&task.task_id),
            health: Health::default(),
            added: Instant::now(),
            startup_period,
            has_accepted: AtomicBool::new(false),
            has_spoken_http2: AtomicBool::new(false),
        }
    }

    /// Returns the time since the task was added, if it is in its startup period and has not accepted a connection.
    pub fn starting_for(&self) -> Option<Duration> {
        if self.has_accepted.load(Ordering::Relaxed) {
            return None;
        }
        Some(self.added.elapsed()).filter(|age| *age < self.startup_period)
    }

    /// Ends the startup period.
    pub fn note_accepted(&self) {
        set(&self.has_accepted);
    }

    /// Notes a response in HTTP/2.
    pub fn note_http2(&self) {
        set(&self.has_spoken_http2);
    }

    /// Returns whether the task has ever responded in HTTP/2.
    pub fn has_spoken_http2(&self) -> bool {
        self.has_spoken_http2.load(Ordering::Relaxed)
    }
}

/// Writes only once, so that the cache line stays shared between the workers.
fn set(flag: &AtomicBool) {
    if !flag.load(Ordering::Relaxed) {
        flag.store(true, Ordering::Relaxed);
    }
}
