//! The connections, active requests and counters that one worker has for one task.
//!
//! Other threads take the lock only for reports and configuration changes.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use swarm_api::HttpTraffic;
use tokio::net::TcpStream;
use tokio::time::Instant;

use super::endpoint::Endpoint;
use super::http1::Http1;
use super::http2::Http2;
use super::socket::{self, Liveness};
use super::stream::Stream;
use super::timeouts::Timer;
use super::traffic::{Counters, Outcome};
use super::transport::{Channel, Key, Protocol, Transport};
use crate::task_tls;

/// Time after which an unused connection is closed.
pub const IDLE_TIMEOUT: Duration = Duration::from_secs(30);
const MAX_IDLE_CONNECTIONS: usize = 512;
/// Interval for closing the connections that have expired or that the task has closed.
const SWEEP_INTERVAL: Duration = Duration::from_secs(1);

/// State of one worker for one task.
pub struct Pool {
    /// The task.
    pub endpoint: Arc<Endpoint>,
    state: Mutex<State>,
    /// Held while an HTTP/2 connection is opened, so that concurrent requests share it.
    connecting: tokio::sync::Mutex<()>,
}

#[derive(Default)]
struct State {
    active: usize,
    closed: bool,
    has_sweeper: bool,
    /// Idle connections; the last one is the most recently used.
    http1: Vec<Entry<Http1>>,
    http2: Vec<Entry<Http2>>,
    counters: Counters,
}

struct Entry<C> {
    key: Key,
    connection: C,
    used: Instant,
}

impl Pool {
    /// Returns an empty pool.
    pub fn new(endpoint: Arc<Endpoint>) -> Self {
        Self { endpoint, state: Mutex::default(), connecting: tokio::sync::Mutex::new(()) }
    }

    /// Registers a request. Returns false if the pool is closed.
    pub fn acquire(&self) -> bool {
        let mut state = self.state.lock();
        if state.closed {
            return false;
        }
        state.active += 1;
        true
    }

    /// Ends a request that [`Self::acquire`] has registered.
    pub fn release(&self, outcome: Option<Outcome>) {
        let mut state = self.state.lock();
        state.active -= 1;
        if let Some(outcome) = outcome {
            state.counters.record(outcome);
        }
    }

    /// Counts a request that stays active.
    pub fn record(&self, outcome: Outcome) {
        self.state.lock().counters.record(outcome);
    }

    /// Returns the number of active requests.
    pub fn active(&self) -> usize {
        self.state.lock().active
    }

    /// Adds the active requests and the counts since the previous call to `report`.
    pub fn report(&self, report: &mut HttpTraffic) {
        let mut state = self.state.lock();
        report.active += state.active as u64;
        state.counters.move_into(report);
    }

    /// Rejects new requests and closes the idle connections. The others are closed when their
    /// requests end.
    pub fn close(&self) {
        let mut state = self.state.lock();
        state.closed = true;
        state.http1.clear();
        state.http2.clear();
    }

    /// Returns an existing connection. An HTTP/1.1 connection must have been idle for less than
    /// `max_idle`.
    pub fn checkout(&self, key: &Key, max_idle: Duration) -> Option<Transport> {
        if key.protocol == Protocol::Http2 {
            return self.checkout_http2(key);
        }

        let mut state = self.state.lock();
        while let Some(index) = state.http1.iter().rposition(|entry| entry.key == *key) {
            let mut entry = state.http1.remove(index);
            let idle_time = entry.used.elapsed();
            if idle_time >= max_idle {
                // The caller replaces this connection. The remaining ones are older.
                break;
            }
            if entry.connection.is_reusable() {
                let channel = Channel::Http1(entry.connection);
                return Some(Transport { key: entry.key, channel, idle_time: Some(idle_time) });
            }
        }
        None
    }

    fn checkout_http2(&self, key: &Key) -> Option<Transport> {
        let mut state = self.state.lock();
        let entry = state.http2.iter_mut().find(|entry| {
            entry.key == *key && entry.connection.is_open() && entry.connection.has_capacity()
        })?;

        let now = Instant::now();
        let idle_time = Some(now - entry.used);
        entry.used = now;
        let channel = Channel::Http2(entry.connection.clone(), Timer::default());
        Some(Transport { key: key.clone(), channel, idle_time })
    }

    /// Takes back the connection of a complete response.
    pub fn checkin(&self, transport: Transport) {
        let Channel::Http1(mut connection) = transport.channel else { return };
        if !connection.is_reusable() {
            return;
        }

        let mut state = self.state.lock();
        if !state.closed && state.http1.len() < MAX_IDLE_CONNECTIONS {
            state.http1.push(Entry { key: transport.key, connection, used: Instant::now() });
        }
    }

    /// Opens a connection for a request.
    pub async fn connect(self: &Arc<Self>, key: Key, timeout: Duration) -> io::Result<Transport> {
        if !std::mem::replace(&mut self.state.lock().has_sweeper, true) {
            tokio::spawn(sweep_until_unused(Arc::downgrade(self)));
        }

        let Protocol::Http1(liveness) = key.protocol else {
            return tokio::time::timeout(timeout, self.connect_http2(key, timeout)).await?;
        };
        let stream = self.connect_tcp(key.port, liveness, timeout).await?;
        let stream = match key.server_name.clone() {
            Some(name) => Stream::from(task_tls::connect(stream, name).await?),
            None => Stream::from(stream),
        };
        let connection = Http1::new(stream, liveness).await?;
        Ok(Transport { key, channel: Channel::Http1(connection), idle_time: None })
    }

    async fn connect_http2(&self, key: Key, timeout: Duration) -> io::Result<Transport> {
        let _connecting = self.connecting.lock().await;
        if let Some(transport) = self.checkout_http2(&key) {
            return Ok(transport);
        }

        // HTTP/2 has its own flow control, so the task always reads from the socket.
        let stream = self.connect_tcp(key.port, Liveness::Strict, timeout).await?;
        let connection = Http2::new(stream).await?;

        let mut state = self.state.lock();
        if !state.closed {
            let connection = connection.clone();
            state.http2.push(Entry { key: key.clone(), connection, used: Instant::now() });
        }

        let channel = Channel::Http2(connection, Timer::default());
        Ok(Transport { key, channel, idle_time: None })
    }

    /// Opens a TCP connection that is not pooled.
    pub async fn connect_tcp(
        &self,
        port: u16,
        liveness: Liveness,
        timeout: Duration,
    ) -> io::Result<TcpStream> {
        let address = self.endpoint.socket_address(port);
        let stream = socket::connect(address, liveness, timeout).await?;
        self.endpoint.note_accepted(port);
        Ok(stream)
    }

    /// Closes the expired and broken connections. Returns whether the pool is still in use.
    fn sweep(&self) -> bool {
        let now = Instant::now();
        let mut state = self.state.lock();
        state
            .http1
            .retain_mut(|entry| now - entry.used < IDLE_TIMEOUT && entry.connection.is_reusable());
        state.http2.retain_mut(|entry| {
            if entry.connection.streams() > 0 {
                entry.used = now;
            }
            now - entry.used < IDLE_TIMEOUT && entry.connection.is_open()
        });

        state.has_sweeper = state.active > 0 || !state.http1.is_empty() || !state.http2.is_empty();
        state.has_sweeper
    }
}

/// Runs only while a pool has connections, so that an idle proxy uses no CPU time.
async fn sweep_until_unused(pool: Weak<Pool>) {
    let mut ticks = tokio::time::interval_at(Instant::now() + SWEEP_INTERVAL, SWEEP_INTERVAL);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        ticks.tick().await;
        // Once Tokio's cooperative budget for this task is used up, sockets appear to have no
        // events, and a connection that the task has closed would stay in the pool.
        let sweep = async { pool.upgrade().is_some_and(|pool| pool.sweep()) };
        if !tokio::task::coop::unconstrained(sweep).await {
            return;
        }
    }
}
