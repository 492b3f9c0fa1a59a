//! The terminal UI of `swarmctl top`: a live dashboard for the cluster.
//!
//! `state` stores the updates from the managers, `view` contains the UI state and key bindings, and
//! `screen` renders it. Only this module, `usage`, `problems`, `operation` and `canvas` perform
//! I/O.
#![forbid(unsafe_code)]

mod canvas;
mod event;
#[cfg(test)]
mod fixture;
mod operation;
mod pane;
mod problems;
mod screen;
mod state;
mod table;
mod usage;
mod view;

use std::cell::Cell;
use std::io::{self, Write};
use std::ops::ControlFlow;
use std::path::PathBuf;
use std::pin::pin;
use std::time::{Duration, Instant, SystemTime};

use crossterm::event::KeyEvent;
use futures::future::{FutureExt, LocalBoxFuture};
use futures::stream::{FuturesUnordered, StreamExt};
use swarm_client::cache::{Focus, FocusGuard, Selection, Subscription};
use swarm_client::{CallError, Connection};
use swarm_platform::signal::{SignalKind, signal};
use tokio::process::Command;
use tokio::task::spawn_blocking;
use tokio::time::sleep_until;

use self::canvas::Canvas;
use self::state::{Now, State};
use self::view::{Action, View, ViewContext};

/// Minimum interval between redraws caused by cluster updates.
const FRAME_INTERVAL: Duration = Duration::from_millis(100);
/// Interval of periodic redraws, which refresh relative timestamps.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Exit code of a shell after its last command was interrupted by Ctrl-C.
const EXIT_INTERRUPTED: i32 = 130;

/// Dashboard configuration.
#[derive(Debug)]
pub struct Options {
    pub connection: Connection,
    /// Path of `swarmctl`, which is run to follow logs and open shells.
    pub swarmctl: PathBuf,
    /// Arguments with which `swarmctl` connects to the same cluster.
    pub swarmctl_args: Vec<String>,
    pub use_color: bool,
}

/// Reason why the dashboard closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    /// The user quit.
    Quit,
    /// The process received SIGTERM.
    Terminated,
}

/// Runs the dashboard on the terminal of this process.
pub async fn run(options: Options) -> io::Result<Exit> {
    // Catch SIGINT so that Ctrl-C interrupts a subprocess instead of the dashboard.
    let _sigint = signal(SignalKind::interrupt())?;
    let dashboard = Dashboard {
        options,
        canvas: Canvas::open()?,
        state: State::default(),
        view: View::default(),
        operations: FuturesUnordered::new(),
    };
    dashboard.run().await
}

struct Dashboard {
    options: Options,
    canvas: Canvas,
    state: State,
    view: View,
    /// Operations in progress.
    operations: FuturesUnordered<LocalBoxFuture<'static, Result<String, CallError>>>,
}

impl Dashboard {
    async fn run(mut self) -> io::Result<Exit> {
        let mut sigterm = signal(SignalKind::terminate())?;

        let connection = self.options.connection.clone();
        let focus = Focus::default();
        let mut focused: Option<FocusGuard> = None;
        let mut updates =
            Subscription::with_focus(connection.clone(), Selection::Cluster, focus.clone());

        // Unknown until the first snapshot. Usage is not polled before then.
        let has_all_tasks = Cell::new(None);
        let mut problems = pin!(problems::poll(connection.clone()));
        let mut usage = pin!(usage::poll(connection, &has_all_tasks));

        let mut last_draw = Instant::now();
        let mut next_draw = Instant::now();
        loop {
            // In a large cluster, the cache has only the tasks of the focused service or node.
            let source = self.view.task_filter.scope.source();
            if source.as_ref() != focused.as_ref().map(FocusGuard::source) {
                focused = source.map(|source| focus.add(source));
            }

            if next_draw <= Instant::now() {
                self.draw()?;
                last_draw = Instant::now();
                next_draw = last_draw + REFRESH_INTERVAL;
            }

            tokio::select! {
                key = self.canvas.next_key() => {
                    if let Some(key) = key? && self.handle_key(key).await?.is_break() {
                        return Ok(Exit::Quit);
                    }
                    // Redraw immediately.
                    next_draw = last_draw;
                }
                Some(polled) = problems.next() => {
                    if let Some(polled) = polled {
                        self.state.service_problems = polled;
                    }
                }
                Some(usage) = usage.next(), if has_all_tasks.get().is_some() => {
                    self.state.usage = usage;
                }
                update = updates.next() => {
                    self.state.apply(update, now());
                    let cache = &self.state.cache;
                    let is_synced = cache.sync.confirmed_at.is_some();
                    has_all_tasks.set(is_synced.then(|| cache.has_all_tasks()));
                    next_draw = next_draw.min(last_draw + FRAME_INTERVAL);
                }
                Some(result) = self.operations.next() => {
                    match result {
                        Ok(message) => self.view.show_status(message),
                        Err(error) => self.view.show_error(error.to_string()),
                    }
                    next_draw = last_draw;
                }
                () = sleep_until(next_draw.into()) => {}
                _ = sigterm.recv() => return Ok(Exit::Terminated),
            }
        }
    }

    fn draw(&mut self) -> io::Result<()> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        self.canvas.draw(|buffer| screen::draw(buffer, &self.view, &ctx, self.options.use_color))
    }

    /// Handles a key press. Returns `Break` if the user quit.
    async fn handle_key(&mut self, key: KeyEvent) -> io::Result<ControlFlow<()>> {
        let ctx = ViewContext { state: &self.state, now: now(), width: self.canvas.width()? };
        match self.view.handle_key(key, &ctx) {
            None => {}
            Some(Action::Quit) => return Ok(ControlFlow::Break(())),
            Some(Action::Execute(operation)) => {
                let client = self.options.connection.client();
                self.operations.push(operation.execute(client).boxed_local());
            }
            Some(Action::RunSubcommand(args)) => self.run_subcommand(&args).await?,
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Suspends the dashboard and runs a `swarmctl` subcommand on the terminal.
    async fn run_subcommand(&mut self, args: &[String]) -> io::Result<()> {
        let mut command = Command::new(&self.options.swarmctl);
        command.args(&self.options.swarmctl_args).args(args);

        let subprocess = async {
            // Print a hint, because the task may produce no output for a long time.
            if args.iter().any(|arg| arg == "logs") {
                writeln!(io::stderr(), "Press Ctrl-C to return")?;
            }
            let status = command.status().await?;

            // Let the user read the error before the screen is redrawn.
            if !matches!(status.code(), None | Some(0 | EXIT_INTERRUPTED)) {
                writeln!(io::stderr(), "Press Enter to return")?;
                spawn_blocking(|| io::stdin().read_line(&mut String::new())).await??;
            }
            Ok::<_, io::Error>(())
        };

        if let Err(error) = self.canvas.suspend(subprocess).await? {
            self.view.show_error(format!("failed to run swarmctl: {error}"));
        }
        Ok(())
    }
}

fn now() -> Now {
    Now { instant: Instant::now(), time: SystemTime::now() }
}
