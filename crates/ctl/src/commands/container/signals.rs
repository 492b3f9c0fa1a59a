//! Forwards signals received by `swarmctl` to the attached container.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Error, Result, anyhow};
use swarm_client::engine::Engine;
use swarm_platform::signal::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::error::interrupted;

type SignalKindFn = fn() -> SignalKind;

/// Signals forwarded to a container without a TTY.
const FORWARDED_SIGNALS: &[(&str, SignalKindFn)] = &[
    ("HUP", SignalKind::hangup),
    ("INT", SignalKind::interrupt),
    ("QUIT", SignalKind::quit),
    ("TERM", SignalKind::terminate),
    ("USR1", SignalKind::user_defined1),
    ("USR2", SignalKind::user_defined2),
];
/// Signals that request termination.
const TERMINATION_SIGNALS: [&str; 2] = ["INT", "TERM"];
/// Number of termination signals after which `swarmctl` stops waiting for the container to exit.
const MAX_TERMINATION_SIGNALS: usize = 3;

/// Installed signal handlers, which buffer signals until they are forwarded.
pub struct SignalHandlers(Vec<(&'static str, Signal)>);

impl SignalHandlers {
    /// Installs the handlers, so that a signal cannot terminate `swarmctl` before it is forwarded.
    pub fn install() -> Result<Self> {
        let mut handlers = Vec::new();
        for (name, kind) in FORWARDED_SIGNALS {
            handlers.push((*name, signal(kind())?));
        }
        Ok(Self(handlers))
    }

    /// Forwards signals to a container until the returned proxy is dropped.
    pub fn forward_to(self, engine: &Engine, container: &str) -> SignalProxy {
        let mut tasks = JoinSet::new();
        let abort = CancellationToken::new();
        let interrupts = Arc::new(AtomicUsize::new(0));

        for (name, mut handler) in self.0 {
            let engine = engine.clone();
            let interrupts = interrupts.clone();
            let abort = abort.clone();
            let id = container.to_owned();

            tasks.spawn(async move {
                while handler.recv().await.is_some() {
                    if TERMINATION_SIGNALS.contains(&name)
                        && interrupts.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_TERMINATION_SIGNALS
                    {
                        abort.cancel();
                    }
                    // Ignore errors: the container may have exited already.
                    let _ = engine.container_action(&id, "kill", &[("signal", name)]).await;
                }
            });
        }

        SignalProxy { _tasks: tasks, abort }
    }
}

/// Guard that forwards signals until dropped.
pub struct SignalProxy {
    _tasks: JoinSet<()>,
    abort: CancellationToken,
}

impl SignalProxy {
    /// Waits until the user has sent [`MAX_TERMINATION_SIGNALS`] termination signals, and returns
    /// the error to report.
    pub async fn aborted(&self) -> Error {
        self.abort.cancelled().await;
        anyhow!(
            "container is still running after {MAX_TERMINATION_SIGNALS} termination signals; \
             detaching"
        )
    }
}

/// Runs `future`, failing early on SIGINT or SIGTERM. Needed after [`SignalHandlers::install`],
/// because those signals then no longer terminate the process.
pub async fn interruptible<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let mut sigterm = signal(SignalKind::terminate())?;
    tokio::select! {
        result = future => result,
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
        _ = sigterm.recv() => Err(interrupted()),
    }
}
