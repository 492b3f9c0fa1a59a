//! Serves the daemon's requests on the control socket.

use std::collections::HashMap;
use std::io;
use std::net::{Shutdown, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::os::unix::net::{UnixDatagram, UnixListener, UnixStream};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::Mutex;
use swarm_supervisor::ipc::{receive_message, send_message};
use tokio_util::sync::CancellationToken;

use crate::client::Scheme;
use crate::config::Config;
use crate::protocol::update::Update;
use crate::protocol::{Request, Response, Status, encode};
use crate::proxy::Proxy;

/// Delay after a failure to accept a control connection, such as at the descriptor limit.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);
/// Maximum number of configuration errors in a response.
const MAX_CONFIG_ERRORS: usize = 32;

/// The proxy and the state that the daemon has passed to it.
pub(super) struct Control {
    pub proxy: Proxy,
    /// Canceled when the process must stop accepting connections.
    pub retiring: CancellationToken,
    status: Status,
    config: Mutex<Config>,
    /// Duplicates of the listeners, for the next daemon.
    listeners: Mutex<HashMap<Scheme, TcpListener>>,
    wake_socket: Mutex<Option<UnixDatagram>>,
    /// Duplicate of the connection on which the daemon supervises this process.
    supervisor: Mutex<Option<UnixStream>>,
}

impl Control {
    pub fn new(proxy: Proxy, status: Status) -> Self {
        Self {
            proxy,
            retiring: CancellationToken::new(),
            status,
            config: Mutex::default(),
            listeners: Mutex::default(),
            wake_socket: Mutex::default(),
            supervisor: Mutex::default(),
        }
    }

    /// Serves each connection on its own thread. Only root can connect. Never returns.
    pub fn accept(self: Arc<Self>, listener: &UnixListener) {
        for stream in listener.incoming() {
            let control = self.clone();
            let spawned = stream.and_then(|stream| {
                thread::Builder::new().name("daemon".into()).spawn(move || control.serve(stream))
            });
            if let Err(error) = spawned {
                tracing::debug!(%error, "failed to accept a control connection");
                thread::sleep(ACCEPT_RETRY_DELAY);
            }
        }
    }

    /// Passes the proxy's wake requests to the daemon. Never returns.
    pub async fn forward_wake_requests(&self) {
        loop {
            let service_id = self.proxy.upstreams().wake_request().await;
            if let Some(socket) = &*self.wake_socket.lock() {
                // Fails if the daemon is down or busy. The request is repeated.
                let _ = socket.send(service_id.as_bytes());
            }
        }
    }

    /// Retires without a request. The daemon observes the closed connection, and starts a successor
    /// immediately.
    pub fn terminate(&self) {
        self.retire();
        if let Some(stream) = self.supervisor.lock().take() {
            // Fails only if the daemon has closed the connection.
            let _ = stream.shutdown(Shutdown::Both);
        }
    }

    fn retire(&self) {
        self.retiring.cancel();
        self.listeners.lock().clear();
    }

    fn serve(&self, mut stream: UnixStream) {
        if let Err(error) = self.serve_requests(&mut stream) {
            tracing::debug!(%error, "control connection closed");
        }
        // A duplicate may keep the connection open.
        let _ = stream.shutdown(Shutdown::Both);
    }

    fn serve_requests(&self, stream: &mut UnixStream) -> io::Result<()> {
        loop {
            let (request, mut fds) = receive_message::<Request>(stream)?;
            if matches!(request, Request::SetWakeSocket) {
                *self.supervisor.lock() = Some(stream.try_clone()?);
            }

            let listener = match &request {
                Request::Listener(scheme) => {
                    self.listeners.lock().get(scheme).map(TcpListener::try_clone).transpose()?
                }
                _ => None,
            };

            let response = self.handle(request, fds.pop()).unwrap_or_else(|error| Response {
                error: Some(error.to_string()),
                ..Response::default()
            });
            send_message(stream, &response, listener.as_ref().map(AsFd::as_fd).as_slice())?;
        }
    }

    fn handle(&self, request: Request, fd: Option<OwnedFd>) -> io::Result<Response> {
        let fd = fd.ok_or_else(|| io::Error::other("the request has no file descriptor"));
        let mut response = Response::default();

        match request {
            Request::Status => {
                // The daemon's liveness check must not pass while a worker hangs.
                self.proxy.wait_for_workers();
                let is_retiring = self.retiring.is_cancelled();
                response.status = Status { is_retiring, ..self.status };
            }
            Request::SetWakeSocket => {
                let socket = UnixDatagram::from(fd?);
                socket.set_nonblocking(true)?;
                *self.wake_socket.lock() = Some(socket);
            }
            Request::Serve(scheme) => self.set_listener(scheme, fd?.into())?,
            Request::Listener(_) => {}
            Request::Update(update) => response.config_errors = self.update(&update)?,
            Request::Draining => response.draining_tasks = self.proxy.upstreams().draining_tasks(),
            Request::TakeTraffic => {
                let traffic = self.proxy.upstreams().take_traffic();
                response.traffic = traffic.iter().map(encode).collect();
            }
            Request::Metrics => response.metrics = self.proxy.metrics(),
            Request::Retire => self.retire(),
            Request::Stop => {
                swarm_logging::flush_before_exit();
                std::process::exit(0)
            }
        }
        Ok(response)
    }

    fn set_listener(&self, scheme: Scheme, listener: TcpListener) -> io::Result<()> {
        let mut listeners = self.listeners.lock();
        if self.retiring.is_cancelled() {
            return Err(io::Error::other("swarmd-proxy is shutting down"));
        }

        self.proxy.serve(listener.try_clone()?, scheme)?;
        listeners.insert(scheme, listener);
        Ok(())
    }

    fn update(&self, update: &Update) -> io::Result<Vec<String>> {
        let mut config = self.config.lock();
        update.apply_to(&mut config)?;
        let errors = if update.is_last { self.proxy.apply(&config) } else { Vec::new() };
        Ok(errors.iter().take(MAX_CONFIG_ERRORS).map(ToString::to_string).collect())
    }
}
