//! The running instance of a plugin: its container, its registration with the engine, and its
//! restart loop.

use std::io;
use std::os::unix::fs::chown;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use swarm_engine::plugin::Endpoint;
use swarm_engine::{ContainerState, Engine, LogOptions, Phase, RemoveVolumes};
use swarm_throttle::Backoff;
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::error::{PluginError, Result};
use crate::store::{Record, Store};
use crate::{propagated_mount, socket, spec};

/// Default time for a plugin to create its socket and respond to the activation request.
pub const DEFAULT_START_TIMEOUT: Duration = Duration::from_secs(30);
/// Bounds of the interval between attempts to connect to a starting plugin.
const POLL_BACKOFF: Backoff = Backoff::new(Duration::from_millis(20), Duration::from_secs(2));
/// Bounds of the delay before a restart. A plugin that ran for longer than the maximum restarts
/// after the minimum.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(250);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(60);
/// Number of output lines included in an error.
const OUTPUT_LINES: usize = 20;
/// Maximum number of bytes of each such line.
const MAX_LINE_LEN: usize = 512;

/// Handle to the container of a plugin, which may not exist.
#[derive(Clone)]
pub struct Instance {
    pub engine: Engine,
    pub store: Store,
    pub record: Arc<Record>,
}

impl Instance {
    /// Makes the plugin available as a volume driver.
    pub fn register(&self) {
        let Self { engine, store, record } = self;
        // The paths that a plugin returns are never host paths.
        let mount_prefix = match record.config.propagated_mount.as_str() {
            "" => (PathBuf::from("/"), store.layer_dirs(record).pop().unwrap_or_default()),
            path => (PathBuf::from(path), store.propagated_dir(record)),
        };

        let endpoint =
            Endpoint { socket: store.socket_link(record), mount_prefix: Some(mount_prefix) };
        engine.plugins().register(&record.name, endpoint);
    }

    /// Starts the plugin, waits until it responds and registers it. The caller must call
    /// [`Self::stop`] after a failure.
    pub async fn enable(&self, limit: Duration) -> Result<()> {
        let id = self.start().await?;
        let activate = async {
            self.wait_for_socket().await;
            self.register();
            self.engine.plugins().activate(&self.record.name).await
        };

        let reason = tokio::select! {
            biased;
            status = self.engine.wait(&id) => format!("exited with code {}", status?.code),
            result = timeout(limit, activate) => match result {
                Ok(Ok(())) => return Ok(()),
                Ok(Err(error)) => error.to_string(),
                Err(_) => {
                    let name = &self.record.config.interface.socket;
                    let seconds = limit.as_secs();
                    format!("no response on socket {}/{name} within {seconds}s", spec::SOCKET_DIR)
                }
            },
        };
        Err(self.start_error(reason + &self.last_output(&id).await))
    }

    /// Keeps the plugin running until `cancel` is canceled, which leaves its container unchanged.
    pub async fn supervise(self, cancel: CancellationToken) {
        let plugin = &self.record.name;
        let mut backoff = Backoff::new(MIN_RESTART_DELAY, MAX_RESTART_DELAY).delays();

        loop {
            let started_at = Instant::now();
            // Starting is not interrupted, so that it leaves no incomplete container.
            let started =
                match self.container().filter(|container| container.phase == Phase::Running) {
                    Some(container) => Ok(container.id),
                    None => self.start().await,
                };

            let monitor = async { self.monitor(&started?).await };
            match cancel.run_until_cancelled(monitor).await {
                None => return,
                Some(Ok(reason)) => tracing::warn!(plugin, reason, "restarting plugin"),
                Some(Err(error)) => tracing::warn!(plugin, %error, "failed to start plugin"),
            }

            if started_at.elapsed() > MAX_RESTART_DELAY {
                backoff.reset();
            }
            if cancel.run_until_cancelled(sleep(backoff.next_delay())).await.is_none() {
                return;
            }
        }
    }

    /// Activates the plugin once it listens, and waits for it to exit. Returns a description of the
    /// exit.
    async fn monitor(&self, id: &str) -> Result<String> {
        let plugin = &self.record.name;
        let activate = async {
            if timeout(DEFAULT_START_TIMEOUT, self.wait_for_socket()).await.is_err() {
                tracing::warn!(plugin, "plugin is running but does not accept connections");
                self.wait_for_socket().await;
            }
            if let Err(error) = self.engine.plugins().activate(plugin).await {
                tracing::warn!(plugin, %error, "failed to activate plugin");
            }
            std::future::pending().await
        };

        let status = tokio::select! {
            status = self.engine.wait(id) => status,
            never = activate => never,
        };
        Ok(format!("exited with code {}{}", status?.code, self.last_output(id).await))
    }

    /// Unregisters the plugin, and removes its container, socket and mounts. Succeeds if it is not
    /// running.
    pub async fn stop(&self) -> Result<()> {
        self.engine.plugins().unregister(&self.record.name);
        self.remove_container().await?;
        self.with_files("clean up after", |store, record| {
            socket::unlink(&store.socket_link(record))?;
            swarm_disk::remove_tree(&store.socket_dir(record))?;
            propagated_mount::detach(&store.propagated_dir(record))
        })
        .await
    }

    /// Returns the plugin's container, if it has one.
    pub fn container(&self) -> Option<ContainerState> {
        let name = spec::container_name(&self.record);
        self.engine.list_plugin_containers().into_iter().find(|container| container.name == name)
    }

    async fn remove_container(&self) -> Result<()> {
        let Some(container) = self.container() else { return Ok(()) };
        self.engine.stop(&container.id, None, None).await?;
        Ok(self.engine.remove(&container.id, RemoveVolumes::Keep).await?)
    }

    /// Replaces the container with a new one and starts it. Returns its ID.
    async fn start(&self) -> Result<String> {
        let (spec, rootfs) = spec::container(&self.record, &self.store)
            .map_err(|error| self.start_error(error.to_string()))?;
        self.remove_container().await?;
        self.with_files("prepare the directories of", prepare_dirs).await?;

        let start = async {
            let id = self.engine.create_with_rootfs(spec, rootfs).await?.id;
            self.engine.start(&id).await.map(|()| id)
        };
        start.await.map_err(|error| self.start_error(error.short_message()))
    }

    /// Waits until the plugin accepts connections.
    async fn wait_for_socket(&self) {
        let mut intervals = POLL_BACKOFF.delays();
        loop {
            let linked = self.with_files("link the socket of", |store, record| {
                let socket = store.socket_dir(record).join(&record.config.interface.socket);
                socket::link(&socket, &store.socket_link(record))
            });

            if linked.await.is_ok()
                && UnixStream::connect(self.store.socket_link(&self.record)).await.is_ok()
            {
                return;
            }
            sleep(intervals.next_delay()).await;
        }
    }

    /// Returns the last lines of the container's output as a suffix for a message, or an empty
    /// string.
    async fn last_output(&self, id: &str) -> String {
        let options = LogOptions { tail: Some(OUTPUT_LINES as u64), ..LogOptions::default() };
        let Ok(lines) = self.engine.logs(id, options) else { return String::new() };

        let mut lines = lines.take(OUTPUT_LINES);
        let mut output = String::new();
        while let Some(Ok(line)) = lines.next().await {
            let text = String::from_utf8_lossy(&line.data[..line.data.len().min(MAX_LINE_LEN)]);
            output.push('\n');
            output.extend(text.chars().filter(|ch| !ch.is_control()));
        }
        if output.is_empty() { output } else { format!("; last output:{output}") }
    }

    fn start_error(&self, reason: String) -> PluginError {
        PluginError::Start { name: self.record.name.clone(), reason }
    }

    /// Runs `f` on the blocking thread pool. `action` precedes the plugin's name in an error.
    async fn with_files(
        &self,
        action: &str,
        f: fn(&Store, &Record) -> io::Result<()>,
    ) -> Result<()> {
        let store = self.store.clone();
        let record = self.record.clone();
        let result = spawn_blocking(move || f(&store, &record)).await?;
        result.map_err(PluginError::io(format!("{action} plugin {}", self.record.name)))
    }
}

/// Creates an empty socket directory and the propagated mount, both owned by the plugin's user.
fn prepare_dirs(store: &Store, record: &Record) -> io::Result<()> {
    // Fails if the path exceeds the limit for sockets.
    std::os::unix::net::SocketAddr::from_pathname(store.socket_link(record))?;

    let uid = Some(record.config.user.uid);
    let gid = Some(record.config.user.gid);

    let socket_dir = store.socket_dir(record);
    swarm_disk::remove_tree(&socket_dir)?;
    std::fs::create_dir(&socket_dir)?;
    chown(socket_dir, uid, gid)?;
    if record.config.propagated_mount.is_empty() {
        return Ok(());
    }

    let dir = store.propagated_dir(record);
    // An existing directory is not modified, because the plugin may have mounted another filesystem
    // on it.
    if !dir.exists() {
        std::fs::create_dir(&dir)?;
        chown(&dir, uid, gid)?;
    }
    propagated_mount::prepare(&dir)
}
