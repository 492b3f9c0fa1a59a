//! `swarmctl top` without a container argument: a live terminal dashboard for the cluster.
//!
//! [`watch`] streams updates from the managers, [`state`] stores them, [`view`] contains the UI state and key bindings,
//! and [`screen`] renders it. Only this module, [`watch`], [`operation`] and [`canvas`] perform I/O.

mod canvas;
mod event;
#[cfg(test)]
mod fixture;
mod operation;
mod pane;
mod screen;
mod state;
mod table;
mod view;
mod watch;

use std::io::{IsTerminal, stdin, stdout};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, bail};
use crossterm::event::KeyEvent;
use futures::future::{FutureExt, LocalBoxFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use swarm_api::GetClusterRequest;
use tokio::process::Command;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::spawn_blocking;
use tokio::time::sleep_until;

use self::canvas::Canvas;
use self::state::{Now, State};
use self::view::{Action, View, ViewContext};
use self::watch::ClusterWatch;
use crate::client::{Client, call};
use crate::{error, output, terminal};

/// Minimum interval between redraws caused by cluster updates.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of periodic redraws, which refresh relative timestamps.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Exit code of a shell after its last command was interrupted by Ctrl-C.
const EXIT_INTERRUPTED: i32 = 130;

/// Runs the dashboard until the user quits.
pub async fn run(client: &Client) -> Result<()> {
    if !stdin().is_terminal() || !output::stdout_is_terminal() {
        bail!(
            "the cluster dashboard requires a terminal: use 'swarmctl node ls' and 'swarmctl \
             service ls', or specify a container"
        );
    }
    // Report connection errors before entering the alternate screen.
    call!(client, get_cluster, GetClusterRequest {})?;
    // Catch SIGINT so that Ctrl-C interrupts a subprocess instead of the dashboard.
    let _sigint = signal(SignalKind::interrupt())?;
    let dashboard = Dashboard {
        cluster_watch: ClusterWatch::start(client.clone()),
        canvas: Canvas::open()?,
        state: State::default(),
        view: View::default(),
        operations: FuturesUnordered::new(),
        use_color: output::supports_color(&stdout()),
    };
    dashboard.run().await
}

struct Dashboard {
    canvas: Canvas,
    cluster_watch: ClusterWatch,
    state: State,
    view: View,
    /// Operations in progress.
    operations: FuturesUnordered<LocalBoxFuture<'static, Result<String>>>,
    use_color: bool,
}

impl Dashboard {
    async fn run(mut self) -> Result<()> {
        let mut sigterm = signal(SignalKind::terminate())?;
        let (mut last_draw, mut next_draw) = (Instant::now(), Instant::now());
        loop {
            if next_draw <= Instant::now() {
                self.draw()?;
                last_draw = Instant::now();
                next_draw = last_draw + REFRESH_INTERVAL;
            }
            tokio::select! {
                key = self.canvas.next_key() => {
                    if let Some(key) = key? && !self.handle_key(key).await? {
                        return Ok(());
                    }
                    next_draw = last_draw;
                }
                Some(update) = self.cluster_watch.updates.recv() => {
                    self.state.apply(update, now());
                    next_draw = next_draw.min(last_draw + FRAME_INTERVAL);
                }
                Some(result) = self.operations.next() => {
                    self.view.set_status(result);
                    next_draw = last_draw;
                }
                () = sleep_until(next_draw.into()) => {}
                _ = sigterm.recv() => return Err(error::terminated()),
            }
        }
    }

    fn draw(&mut self) -> Result<()> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        let (view, use_color) = (&self.view, self.use_color);
        Ok(self.canvas.draw(|buffer| screen::draw(buffer, view, &ctx, use_color))?)
    }

    /// Handles a key press. Returns `false` if the user quit.
    async fn handle_key(&mut self, key: KeyEvent) -> Result<bool> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        match self.view.handle_key(key, &ctx) {
            None => {}
            Some(Action::Quit) => return Ok(false),
            Some(Action::Execute(operation)) => {
                let client = self.cluster_watch.client();
                self.operations.push(async move { operation.execute(&client).await }.boxed_local());
            }
            Some(Action::RunSubcommand(args)) => {
                return self.run_subcommand(&args).await.map(|()| true);
            }
        }
        Ok(true)
    }

    /// Suspends the dashboard and runs a `swarmctl` subcommand on the terminal.
    async fn run_subcommand(&mut self, args: &[String]) -> Result<()> {
        let binary = std::env::current_exe().context("failed to locate the swarmctl binary")?;
        let mut command = Command::new(binary);
        command.args(self.cluster_watch.client().target().to_args()).args(args);
        let subprocess = async {
            // Print a hint, because the task may produce no output for a long time.
            if args.iter().any(|arg| arg == "logs") {
                output::diagnostic("Press Ctrl-C to return");
            }
            let status = command.status().await.context("failed to run swarmctl")?;
            // Let the user read the error before the screen is redrawn.
            if !matches!(status.code(), None | Some(0 | EXIT_INTERRUPTED)) {
                spawn_blocking(|| terminal::prompt_line("Press Enter to return")).await??;
            }
            Ok::<_, anyhow::Error>(())
        };
        if let Err(error) = self.canvas.suspend(subprocess).await? {
            self.view.set_status(Err(error));
        }
        Ok(())
    }
}

fn now() -> Now {
    Now { instant: Instant::now(), time: SystemTime::now() }
}
