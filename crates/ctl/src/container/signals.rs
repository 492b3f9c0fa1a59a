//! Signals that the user sends to this program are meant for the container that it shows.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use anyhow::{Error, Result, anyhow};
use serde_json::Value;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use crate::engine::{Engine, path};
use crate::error::interrupted;

type SignalKindFn = fn() -> SignalKind;

/// Those that a program without a terminal gets from people and from other programs.
const FORWARDED_SIGNALS: &[(&str, SignalKindFn)] = &[
    ("HUP", SignalKind::hangup),
    ("INT", SignalKind::interrupt),
    ("QUIT", SignalKind::quit),
    ("TERM", SignalKind::terminate),
    ("USR1", SignalKind::user_defined1),
    ("USR2", SignalKind::user_defined2),
];
/// Those that ask for an end.
const TERMINATION_SIGNALS: [&str; 2] = ["INT", "TERM"];
/// Whoever has asked for an end so often does not want to wait for the container.
const MAX_INTERRUPTS: usize = 3;

/// Signals that this program has had since it began to catch them.
pub struct Signals(Vec<(&'static str, Signal)>);

impl Signals {
    /// Catches them from now on: none ends this program before the container has it.
    pub fn install() -> Result<Self> {
        let handlers = FORWARDED_SIGNALS.iter().map(|(name, kind)| Ok((*name, signal(kind())?)));
        handlers.collect::<Result<_>>().map(Self)
    }

    /// Passes them on to a container until the result is dropped.
    pub fn forward_to(self, engine: &Engine, container: &str) -> SignalProxy {
        let (mut tasks, abort) = (JoinSet::new(), CancellationToken::new());
        let interrupts = Arc::new(AtomicUsize::new(0));
        for (name, mut handler) in self.0 {
            let (engine, interrupts, abort) = (engine.clone(), interrupts.clone(), abort.clone());
            let path = path(&["containers", container, "kill"], &[("signal", name)]);
            tasks.spawn(async move {
                while handler.recv().await.is_some() {
                    if TERMINATION_SIGNALS.contains(&name)
                        && interrupts.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_INTERRUPTS
                    {
                        abort.cancel();
                    }
                    // A container that has ended needs no signal.
                    let _ = engine.post(path.clone(), &Value::Null).await;
                }
            });
        }
        SignalProxy { _tasks: tasks, abort }
    }
}

/// Signals are passed on while there is this.
pub struct SignalProxy {
    _tasks: JoinSet<()>,
    abort: CancellationToken,
}

impl SignalProxy {
    /// Waits until the user wants to leave a container that does not end.
    pub async fn aborted(&self) -> Error {
        self.abort.cancelled().await;
        anyhow!(
            "the container goes on after {MAX_INTERRUPTS} signals to end: this command leaves it"
        )
    }
}

/// Does something that a signal may break off, while signals are caught.
pub async fn interruptible<T>(future: impl Future<Output = Result<T>>) -> Result<T> {
    let mut terminated = signal(SignalKind::terminate())?;
    tokio::select! {
        result = future => result,
        _ = tokio::signal::ctrl_c() => Err(interrupted()),
        _ = terminated.recv() => Err(interrupted()),
    }
}
