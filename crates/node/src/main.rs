//! `swarmd`, the node daemon, which runs the manager and the agent. Parses the command line and runs until SIGTERM or
//! SIGINT. Containers keep running after the daemon exits.
//!
//! - `daemon`: process startup and shutdown. `host`: host resources.
//! - `membership`: joining, participating in and leaving a cluster.
//! - `metrics`: node and cluster metrics. `traces`: traces of cluster changes.
//! - `network`: the data plane, available with or without a cluster.
//! - `server`: listeners. `node_service`: the node's local administration API.
//! - `state`: the directory that stores the cluster membership. `recover`: disaster recovery from that state.
//! - `repository_client`: cluster snapshots in backup targets.
#![forbid(unsafe_code)]

mod address;
mod args;
mod attachments;
mod audit;
mod daemon;
mod disk;
mod docker;
mod engine_service;
mod host;
mod image_gc;
mod logs;
mod membership;
mod metrics;
mod network;
mod node_service;
mod recover;
mod registry;
mod repository_client;
mod server;
mod state;
mod traces;
mod ui;

use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use swarm_budget::{Budgets, Runtimes};
use tokio::signal::unix::{SignalKind, signal};
use tokio_util::sync::CancellationToken;
use tracing_subscriber::EnvFilter;

use crate::args::{Args, Command, LogFormat};

/// Keep-alive time of idle blocking threads. Without an idle thread, a blocking call panics if the host cannot spawn new
/// threads.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(3600);

fn main() -> ExitCode {
    let args = Args::parse();
    if let Err(error) = init_logging(&args) {
        eprintln!("swarmd: invalid --log-level \"{}\": {error}", args.log_level);
        return ExitCode::from(64);
    }
    // A core dump would write in-memory keys and secrets to disk.
    if let Err(error) = nix::sys::prctl::set_dumpable(false) {
        tracing::warn!(%error, "failed to disable core dumps, which may contain keys");
    }
    if let Some(command) = &args.command {
        return exit_code(run_command(&args, command));
    }
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %format!("{error:#}"), "swarmd exited with an error");
            ExitCode::FAILURE
        }
    }
}

fn run_command(args: &Args, command: &Command) -> anyhow::Result<()> {
    match command {
        Command::Recover(options) => recover::run(args, options),
        Command::Inspect(options) => recover::inspect::run(args, options),
    }
}

fn exit_code(outcome: anyhow::Result<()>) -> ExitCode {
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn run(args: Args) -> anyhow::Result<()> {
    if let Err(error) = swarm_engine::ulimit::raise_nofile_limit() {
        tracing::warn!(%error, "failed to raise open file limit");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.thread_keep_alive(THREAD_KEEP_ALIVE).enable_all().build()?;
    // The API runtimes are declared after the main runtime so that they are dropped first: their tasks use sockets that
    // are registered with the main runtime.
    let api_runtimes = Runtimes::start(THREAD_KEEP_ALIVE)?;
    let budgets = Budgets::new(&api_runtimes, runtime.handle().clone());
    let cancel = CancellationToken::new();
    runtime.block_on(async {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;
        let on_signal = cancel.clone();
        tokio::spawn(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
            tracing::info!("received signal; shutting down");
            on_signal.cancel();
        });
        daemon::run(args, budgets, cancel).await
    })
}

fn init_logging(args: &Args) -> Result<(), tracing_subscriber::filter::ParseError> {
    let filter = EnvFilter::try_new(args.log_filter())?;
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // Ignore write errors, because reporting them on the same output would panic.
    let log = log.log_internal_errors(false);
    match args.log_format {
        LogFormat::Text => log.with_ansi(false).init(),
        LogFormat::Json => log.json().init(),
    }
    Ok(())
}
