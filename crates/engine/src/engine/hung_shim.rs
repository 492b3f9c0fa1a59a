//! Detects a shim that hangs while its container has exited. Only the shim reports an exit, so the
//! container would otherwise count as running, and receive requests, for as long as the hang lasts.
//!
//! A shim is not checked while its container runs, because it cannot be replaced without it.

use std::future::pending;
use std::io;
use std::os::fd::OwnedFd;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};
use swarm_supervisor::liveness::{Diagnosis, History, SAMPLE_INTERVAL, Sample};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::task::spawn_blocking;

use super::client::is_resource_exhausted;

/// Time for which a healthy shim can be idle without reaping, while it waits for an `exec` to start.
const MAX_BLOCKED_TIME: Duration = Duration::from_secs(10);

/// Resolves if the container's main process has exited, and the shim hangs instead of reaping it.
/// A shim that waits for the CPU or a disk does not hang, and still gets to record the exit code.
pub(super) async fn detect(shim: Option<Pid>, main_process: Option<Pid>) {
    let Some((shim, main_process)) = shim.zip(main_process) else { return pending().await };

    loop {
        match hangs_after_exit(shim, main_process).await {
            Ok(true) => return,
            Err(error) if is_resource_exhausted(&error) => {
                tokio::time::sleep(SAMPLE_INTERVAL).await
            }
            // Other errors mean that either process is gone.
            Ok(false) | Err(_) => return pending().await,
        }
    }
}

async fn hangs_after_exit(shim: Pid, main_process: Pid) -> io::Result<bool> {
    let pidfd = pidfd_open(main_process, PidfdFlags::NONBLOCK)?;
    // SAFETY: an `OwnedFd` remains open, with the same number, until it is dropped.
    let pidfd = unsafe { AsyncFd::register_with_interest(pidfd, Interest::READABLE) }?;
    pidfd.readable().await?.retain_ready();
    tokio::time::sleep(MAX_BLOCKED_TIME).await;

    let mut history = History::default();
    loop {
        tokio::time::sleep(SAMPLE_INTERVAL).await;
        if !is_zombie(pidfd.get_ref()) {
            return Ok(false);
        }

        let sample = spawn_blocking(move || Sample::read(shim)).await??;
        match history.record(sample) {
            Some(Diagnosis::Hung) => return Ok(true),
            Some(Diagnosis::Starved) => history = History::default(),
            None => {}
        }
    }
}

/// Returns whether a process that has exited is yet to be reaped. Until then, it ignores signals.
fn is_zombie(pidfd: &OwnedFd) -> bool {
    pidfd_send_signal(pidfd, Signal::CONT).is_ok()
}
