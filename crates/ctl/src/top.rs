//! `swarmctl top` without a container: the cluster, live on a terminal.
//!
//! [`feed`] follows the managers, [`state`] keeps what they tell, [`view`] has what the user has chosen and knows what keys do,
//! and [`screen`] draws it. Only this module, [`feed`], [`change`] and [`canvas`] have an effect outside.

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

/// News are shown together if they come within this time.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// Ages change by themselves.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Exit code of a shell whose last command was ended by Ctrl-C.
const EXIT_INTERRUPTED: i32 = 130;

/// Shows the cluster until the user leaves.
pub async fn run(client: &Client) -> Result<()> {
    if !stdin().is_terminal() || !output::is_terminal() {
        bail!(
            "the cluster is shown on a terminal, and there is none: see 'swarmctl node ls' and \
             'swarmctl service ls', or name a container"
        );
    }
    // Why there is nothing to show is told without a screen.
    call!(client, get_cluster, GetClusterRequest {})?;
    // From now on Ctrl-C ends what this program gives its terminal to, and not this program.
    let _sigint = signal(SignalKind::interrupt())?;
    let top = Top {
        cluster_watch: ClusterWatch::start(client.clone()),
        canvas: Canvas::open()?,
        state: State::default(),
        view: View::default(),
        operations: FuturesUnordered::new(),
        use_color: output::supports_color(&stdout()),
    };
    top.run().await
}

struct Top {
    canvas: Canvas,
    cluster_watch: ClusterWatch,
    state: State,
    view: View,
    /// Those that are being made.
    operations: FuturesUnordered<LocalBoxFuture<'static, Result<String>>>,
    use_color: bool,
}

impl Top {
    async fn run(mut self) -> Result<()> {
        let mut terminated = signal(SignalKind::terminate())?;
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
                _ = terminated.recv() => return Err(error::terminated()),
            }
        }
    }

    fn draw(&mut self) -> Result<()> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        let (view, use_color) = (&self.view, self.use_color);
        Ok(self.canvas.draw(|buffer| screen::draw(buffer, view, &ctx, use_color))?)
    }

    /// Does what a key is for. Returns whether this goes on.
    async fn handle_key(&mut self, key: KeyEvent) -> Result<bool> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        match self.view.handle_key(key, &ctx) {
            None => {}
            Some(Action::Quit) => return Ok(false),
            Some(Action::Execute(operation)) => {
                let client = self.cluster_watch.client();
                self.operations.push(async move { operation.execute(&client).await }.boxed_local());
            }
            Some(Action::Run(args)) => return self.run_subcommand(&args).await.map(|()| true),
        }
        Ok(true)
    }

    /// Has `swarmctl` do something else on the terminal, and takes it back.
    async fn run_subcommand(&mut self, args: &[String]) -> Result<()> {
        let binary = std::env::current_exe().context("cannot find this program")?;
        let mut command = Command::new(binary);
        command.args(self.cluster_watch.client().target().to_args()).args(args);
        let subprocess = async {
            // A task may write nothing for long.
            if args.iter().any(|arg| arg == "logs") {
                output::diagnostic("Ctrl-C goes back");
            }
            let status = command.status().await.context("cannot run swarmctl")?;
            // What has gone wrong can be read first.
            if !matches!(status.code(), None | Some(0 | EXIT_INTERRUPTED)) {
                spawn_blocking(|| terminal::prompt_line("press Enter to go back")).await??;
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
