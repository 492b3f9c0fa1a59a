//! `swarmd`, the node daemon, which runs the manager and the agent. Parses the command line and
//! runs until SIGTERM or SIGINT. Containers keep running after the daemon exits.
//!
//! - `args`, `config`: flags and the configuration file. `reload`: SIGHUP. `logging`: the daemon's
//!   own log.
//! - `daemon`: process startup and shutdown. `host`: host resources.
//! - `membership`: joining, participating in and leaving a cluster.
//! - `metrics`: node and cluster metrics.
//! - `network`: the data plane, available with or without a cluster.
//! - `server`: listeners. `node_service`: the node's local administration API.
//! - `state`: the directory that stores the cluster membership. `recover`: disaster recovery from
//!   that state.
//! - `shutdown`: stopping all containers with the host. `service_manager`: notifications to
//!   systemd.
//! - `support`: diagnostic data for support bundles.
//! - `features`: the list of features, and their connection to this node.
#![forbid(unsafe_code)]

mod address;
mod args;
mod attachments;
mod audit;
mod collector;
mod config;
mod daemon;
mod docker;
mod engine_service;
mod features;
mod gitops;
mod host;
mod logging;
mod logs;
mod membership;
mod metrics;
mod network;
mod node_service;
mod problems;
mod recover;
mod registry;
mod reload;
mod remote_access;
mod server;
mod service_manager;
mod shutdown;
mod sops;
mod state;
mod support;
mod ui;
mod validate;

use std::process::ExitCode;
use std::time::Duration;

use anyhow::Context;
use swarm_budget::{Budgets, Runtimes};
use swarm_logging::{FlushGuard, Log};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;

use crate::args::{Args, Command, InstallerArgs};
use crate::config::running::RunningConfig;
use crate::config::{CommandLine, Config};

/// Exit code for an invalid configuration. See sysexits(3).
const EXIT_USAGE: u8 = 64;

/// Keep-alive time of idle blocking threads. Without an idle thread, a blocking call panics if the
/// host cannot spawn new threads.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(3600);

/// Runs the command in the arguments of the process.
pub fn main() -> ExitCode {
    let command_line = CommandLine::parse(std::env::args_os().skip(1).collect())
        .unwrap_or_else(|error| error.exit());
    if let Some(path) = &command_line.flags.import_docker_config {
        return exit_code(config::docker::import(path));
    }

    // An invalid configuration keeps the daemon down, so this command must not depend on it.
    if matches!(command_line.flags.command, Some(Command::ProtectHost)) {
        let added = swarm_overlay_net::boot::add_rules();
        return exit_code(added.context("failed to protect the host"));
    }

    let _flush = FlushGuard;
    if let Some(Command::Installer(options)) = &command_line.flags.command {
        return exit_code(run_installer(&command_line.flags, options));
    }

    let (config, log) = match configure(&command_line) {
        Ok(Some(configured)) => configured,
        Ok(None) => return ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("swarmd: {error:#}");
            return ExitCode::from(EXIT_USAGE);
        }
    };

    // A core dump would write in-memory keys and secrets to disk.
    if let Err(error) = nix::sys::prctl::set_dumpable(false) {
        tracing::warn!(%error, "failed to disable core dumps, which may contain keys");
    }

    let args = &config.args;
    match &args.command {
        Some(Command::Recover(options)) => return exit_code(recover::run(args, options)),
        Some(Command::Inspect(options)) => return exit_code(recover::inspect::run(args, options)),
        Some(Command::Shutdown | Command::ProtectHost | Command::Installer(_)) | None => {}
    }

    let running = RunningConfig::new(command_line, &config, log);
    match run(config.args, running) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %format!("{error:#}"), "swarmd exited with an error");
            ExitCode::FAILURE
        }
    }
}

/// Loads the configuration and applies it to the process. Returns `None` if it only had to be
/// validated.
fn configure(command_line: &CommandLine) -> anyhow::Result<Option<(Config, Log)>> {
    let config = match command_line.load() {
        // An invalid file is a likely reason that the daemon is down, and must not prevent stopping
        // its containers.
        Err(error) if matches!(command_line.flags.command, Some(Command::Shutdown)) => {
            eprintln!("swarmd: ignoring the configuration file: {error}");
            command_line.without_file()?
        }
        result => result?,
    };

    let args = &config.args;
    if args.validate {
        validate::run(&config)?;
        return Ok(None);
    }

    args.proxy.apply_to_process().context("failed to apply the proxy settings")?;
    let filter = logging::parse_filter(&args.log_level, args.debug)?;
    let log = logging::start(filter, args.log_format).context("failed to start logging")?;
    Ok(Some((config, log)))
}

/// Runs the installer. It ignores the configuration file, which may have been edited for the new
/// version already.
fn run_installer(flags: &Args, options: &InstallerArgs) -> anyhow::Result<()> {
    let filter = logging::parse_filter(&flags.log_level, flags.debug)?;
    let _log = logging::start(filter, flags.log_format).context("failed to start logging")?;

    let process = options.daemon_pid.map(|pid| (pid, options.daemon_args.clone()));
    Ok(swarm_upgrade::node::run_installer(&options.dir, process)?)
}

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            // The error must follow the log lines that led to it.
            swarm_logging::flush_before_exit();
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args, config: RunningConfig) -> anyhow::Result<()> {
    if let Err(error) = swarm_engine::ulimit::raise_nofile_limit() {
        tracing::warn!(%error, "failed to raise open file limit");
    }

    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_keep_alive(THREAD_KEEP_ALIVE)
        .enable_all()
        .build()?;

    // The API runtimes are declared after the main runtime so that they are dropped first: their
    // tasks use sockets that are registered with the main runtime.
    let api_runtimes = Runtimes::start(THREAD_KEEP_ALIVE)?;
    let budgets = Budgets::new(&api_runtimes, runtime.handle().clone());

    let cancel = CancellationToken::new();
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let hangups = signal(SignalKind::hangup())?;

        let on_signal = cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            tracing::info!("received signal; shutting down");
            on_signal.cancel();
        });

        if matches!(args.command, Some(Command::Shutdown)) {
            return shutdown::command::run(args, config, budgets, cancel).await;
        }
        daemon::run(args, config, hangups, budgets, cancel).await
    })
}
