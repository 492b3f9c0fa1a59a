//! `swarmd shutdown`, which the init system runs when the host shuts down. Asks the daemon to stop
//! all containers, or stops them itself if the daemon is not running or does not respond.

use std::ffi::OsStr;
use std::io::ErrorKind;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::{Stream, StreamExt};
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, Uid};
use swarm_budget::Budgets;
use swarm_plugin::Plugins;
use swarm_rpc::node_control_client::NodeControlClient;
use swarm_rpc::{PrepareShutdownRequest, ShutdownProgress};
use swarm_standalone::cluster::NoCluster;
use swarm_standalone::{Containers, ContainersConfig};
use tokio::net::UnixStream;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use tonic::transport::{Channel, Endpoint};
use tonic::{Code, Status};

use super::Shutdown;
use crate::args::Args;
use crate::config::running::RunningConfig;
use crate::host::Host;
use crate::recover::lock_state_dir;
use crate::server::socket_path;
use crate::service_manager;

/// File in the run directory that contains the path of the last daemon's state directory.
const STATE_DIR_FILE: &str = "state-dir";
/// Time without a progress report after which the daemon is considered hung.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay before checking again for a daemon that is starting or exiting.
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// Time that each progress report adds to systemd's stop timeout. Covers taking over from a hung
/// daemon.
const TIMEOUT_EXTENSION: Duration = Duration::from_secs(180);

/// Records the state directory in the run directory. The command then finds the containers even if
/// the daemon's flags are in its service definition, or the configuration file has since been
/// changed.
pub fn record_state_dir(args: &Args) {
    let path = std::path::absolute(&args.state_dir);
    let file = args.run_dir.join(STATE_DIR_FILE);
    if let Err(error) = path.and_then(|path| std::fs::write(file, path.as_os_str().as_bytes())) {
        tracing::warn!(%error, "failed to record the state directory");
    }
}

/// Stops all containers. Fails if any is still running afterwards.
pub async fn run(
    args: Args,
    config: RunningConfig,
    budgets: Budgets,
    cancel: CancellationToken,
) -> Result<()> {
    ensure!(Uid::effective().is_root(), "'swarmd shutdown' must be run as root");

    let stop = stop_containers(args, config, budgets, cancel.clone());
    let last = cancel.run_until_cancelled(stop).await.context("interrupted by a signal")??;
    cancel.cancel();

    let count = last.running_containers;
    ensure!(count == 0, "failed to stop {count} container(s): see the log of swarmd");
    tracing::info!("all containers are stopped");
    Ok(())
}

async fn stop_containers(
    mut args: Args,
    config: RunningConfig,
    budgets: Budgets,
    cancel: CancellationToken,
) -> Result<ShutdownProgress> {
    let recorded = tokio::fs::read(args.run_dir.join(STATE_DIR_FILE)).await.unwrap_or_default();
    if !recorded.is_empty() {
        args.state_dir = OsStr::from_bytes(&recorded).into();
    }

    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        service_manager::extend_timeout(TIMEOUT_EXTENSION);
        if let Some(last) = stop_through_daemon(&args.host).await? {
            return Ok(last);
        }

        if !args.run_dir.exists() {
            // No daemon has run since the host booted, or it uses another directory.
            let run_dir = args.run_dir.display();
            tracing::warn!(%run_dir, "found no containers: the run directory does not exist");
            return Ok(ShutdownProgress::default());
        }

        // A daemon that is starting or exiting holds the lock but does not listen.
        let dir = args.state_dir.clone();
        let is_free = spawn_blocking(move || lock_state_dir(&dir).is_ok()).await?;
        if is_free || Instant::now() >= deadline {
            break;
        }
        sleep(RETRY_DELAY).await;
    }

    stop_directly(args, config, budgets, cancel).await
}

/// Returns the daemon's last progress report, or `None` if there is no daemon that can complete the
/// shutdown.
async fn stop_through_daemon(host: &str) -> Result<Option<ShutdownProgress>> {
    let socket = socket_path(host)?;
    let Some(pid) = daemon_pid(&socket).await? else { return Ok(None) };

    let request = async {
        let channel =
            connect(host).await.map_err(|error| Status::unavailable(error.to_string()))?;
        NodeControlClient::new(channel).prepare_shutdown(PrepareShutdownRequest {}).await
    };
    let result = match timeout(RESPONSE_TIMEOUT, request).await {
        Ok(Ok(response)) => follow(response.into_inner()).await,
        Ok(Err(status)) => Err(status),
        Err(_) => Err(no_response()),
    };

    match result {
        Ok(last) => return Ok(Some(last)),
        Err(status) if status.code() == Code::PermissionDenied => bail!("{}", status.message()),
        Err(status) => tracing::warn!(error = status.message(), "the daemon failed; killing it"),
    }

    // The daemon holds the lock of the state directory. If it has exited, its PID may belong to
    // another process.
    if pid > 0 && daemon_pid(&socket).await? == Some(pid) {
        kill(Pid::from_raw(pid), Signal::SIGKILL).context("failed to kill the daemon")?;
    }
    Ok(None)
}

async fn connect(host: &str) -> Result<Channel, tonic::transport::Error> {
    Endpoint::new(host.to_owned())?.connect().await
}

/// Returns the PID of the process that listens on the socket, which is 0 if it is in another PID
/// namespace.
async fn daemon_pid(socket: &Path) -> Result<Option<i32>> {
    match UnixStream::connect(socket).await {
        Ok(stream) => Ok(Some(stream.peer_cred()?.pid().unwrap_or_default())),
        Err(error)
            if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) =>
        {
            Ok(None)
        }
        Err(error) => Err(error).with_context(|| format!("failed to connect to {socket:?}")),
    }
}

/// Opens the engine and stops the containers without involving the cluster.
async fn stop_directly(
    args: Args,
    config: RunningConfig,
    budgets: Budgets,
    cancel: CancellationToken,
) -> Result<ShutdownProgress> {
    tracing::info!("the daemon is not running; stopping its containers directly");
    service_manager::extend_timeout(TIMEOUT_EXTENSION);
    let host = Host::open(args, config, budgets, cancel.clone()).await?;

    // Plugins must be registered to unmount their volumes.
    let Args { state_dir, run_dir, .. } = &host.args;
    let plugins = Plugins::open(host.engine.clone(), state_dir, run_dir, cancel.clone())
        .await
        .context("failed to load plugins")?;

    let containers = Containers::new(ContainersConfig {
        engine: host.engine.clone(),
        sandboxes: host.network.sandboxes.clone(),
        cluster: Box::new(NoCluster),
        cancel,
    });
    let progress = Shutdown::new(host.engine.clone(), containers, plugins).start(None);
    Ok(follow(progress.map(Ok)).await?)
}

/// Logs the progress and extends systemd's timeout until the shutdown has finished. Returns the
/// last report.
async fn follow(
    mut reports: impl Stream<Item = Result<ShutdownProgress, Status>> + Unpin,
) -> Result<ShutdownProgress, Status> {
    let mut logged_count = 0;
    loop {
        service_manager::extend_timeout(TIMEOUT_EXTENSION);
        let Ok(Some(report)) = timeout(RESPONSE_TIMEOUT, reports.next()).await else {
            return Err(no_response());
        };
        let report = report?;

        if report.finished {
            return Ok(report);
        }
        if report.running_containers != logged_count {
            logged_count = report.running_containers;
            tracing::info!(running = logged_count, "waiting for containers to stop");
        }
    }
}

fn no_response() -> Status {
    Status::deadline_exceeded("the daemon stopped reporting progress")
}
