//! `swarmd`: the daemon of a node, with its manager and its agent. Reads the command line, runs the daemon, and ends it on
//! SIGTERM or SIGINT. Containers go on without it.
//!
//! - `daemon` is the life of the process, from start to end; `host` what it has of its host.
//! - `membership` is the node in a cluster: joining, being a member, leaving.
//! - `metrics` are numbers about the node and the cluster for other programs, `traces` what became of a change.
//! - `network` is the data plane, which containers have with and without a cluster.
//! - `server` has the listeners, `node_service` what root on this host may ask of the node.
//! - `state` is the folder in which the node remembers its cluster; `recover` makes a cluster anew from it.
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
mod membership;
mod metrics;
mod network;
mod node_service;
mod recover;
mod registry;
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

/// Idle threads for blocking work are kept this long. If there were none while the host can start no threads, the next blocking
/// call would panic.
const THREAD_KEEP_ALIVE: Duration = Duration::from_secs(3600);

fn main() -> ExitCode {
    let args = Args::parse();
    if let Err(error) = init_logging(&args) {
        eprintln!("swarmd: invalid --log-level \"{}\": {error}", args.log_level);
        return ExitCode::from(64);
    }
    // A core dump would write the keys and secrets in this process's memory to the disk.
    if let Err(error) = nix::sys::prctl::set_dumpable(false) {
        tracing::warn!(%error, "could not turn off core dumps, which would hold keys");
    }
    if let Some(command) = &args.command {
        return exit_code(run_command(&args, command));
    }
    match run(args) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(error = %format!("{error:#}"), "swarmd ends with an error");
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
    if let Err(error) = swarm_engine::ulimit::raise_open_files() {
        tracing::warn!(%error, "could not raise the limit of open files");
    }
    let mut runtime = tokio::runtime::Builder::new_multi_thread();
    let runtime = runtime.thread_keep_alive(THREAD_KEEP_ALIVE).enable_all().build()?;
    // Declared last, so dropped first: their tasks use sockets that are registered with the main runtime.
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
            tracing::info!("stopping on a signal");
            on_signal.cancel();
        });
        daemon::run(args, budgets, cancel).await
    })
}

fn init_logging(args: &Args) -> Result<(), tracing_subscriber::filter::ParseError> {
    let filter = EnvFilter::try_new(&args.log_level)?;
    let log = tracing_subscriber::fmt().with_env_filter(filter).with_writer(std::io::stderr);
    // A line that cannot be written is lost. Reporting that on the same output would panic.
    let log = log.log_internal_errors(false);
    match args.log_format {
        LogFormat::Text => log.with_ansi(false).init(),
        LogFormat::Json => log.json().init(),
    }
    Ok(())
}
