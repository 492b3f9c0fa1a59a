//! The console events that correspond to signals, with the interface of `tokio::signal::unix`.

use std::io;
use std::time::Duration;

use terminal_size::{Height, Width, terminal_size};
use tokio::signal::windows::{CtrlBreak, CtrlC, ctrl_break, ctrl_c};
use tokio::time::{Interval, MissedTickBehavior, interval};

/// Interval at which the size of the console is read. Its events are part of the console's input,
/// which belongs to the container.
const RESIZE_POLL_INTERVAL: Duration = Duration::from_millis(250);

/// A signal to listen for.
#[derive(Debug, Clone, Copy)]
pub struct SignalKind(Event);

#[derive(Debug, Clone, Copy)]
enum Event {
    CtrlC,
    CtrlBreak,
    Resize,
    /// The signal has no equivalent.
    Never,
}

impl SignalKind {
    pub fn interrupt() -> Self {
        Self(Event::CtrlC)
    }

    pub fn quit() -> Self {
        Self(Event::CtrlBreak)
    }

    pub fn window_change() -> Self {
        Self(Event::Resize)
    }

    pub fn hangup() -> Self {
        Self(Event::Never)
    }

    pub fn terminate() -> Self {
        Self(Event::Never)
    }

    pub fn user_defined1() -> Self {
        Self(Event::Never)
    }

    pub fn user_defined2() -> Self {
        Self(Event::Never)
    }
}

/// Receives one kind of signal.
#[derive(Debug)]
pub struct Signal(Listener);

#[derive(Debug)]
enum Listener {
    CtrlC(CtrlC),
    CtrlBreak(CtrlBreak),
    Resize { poll: Interval, size: Option<(Width, Height)> },
    Never,
}

/// Starts to listen for a signal.
pub fn signal(kind: SignalKind) -> io::Result<Signal> {
    Ok(Signal(match kind.0 {
        Event::CtrlC => Listener::CtrlC(ctrl_c()?),
        Event::CtrlBreak => Listener::CtrlBreak(ctrl_break()?),
        Event::Resize => {
            let mut poll = interval(RESIZE_POLL_INTERVAL);
            poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
            Listener::Resize { poll, size: terminal_size() }
        }
        Event::Never => Listener::Never,
    }))
}

impl Signal {
    /// Waits for the next signal. Cancel safe.
    pub async fn recv(&mut self) -> Option<()> {
        match &mut self.0 {
            Listener::CtrlC(events) => events.recv().await,
            Listener::CtrlBreak(events) => events.recv().await,
            Listener::Resize { poll, size } => {
                while terminal_size() == *size {
                    poll.tick().await;
                }
                *size = terminal_size();
                Some(())
            }
            Listener::Never => std::future::pending().await,
        }
    }
}
