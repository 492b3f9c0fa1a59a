//! Notifications to systemd: readiness, the watchdog and timeout extensions. They have no effect
//! under other init systems.

use std::time::Duration;

use sd_notify::NotifyState;
use swarm_engine::Engine;
use tokio::time::sleep;

/// Number of keep-alive messages per watchdog timeout, so that a late message is harmless.
const PINGS_PER_TIMEOUT: u32 = 10;

/// Reports that the daemon serves requests.
pub fn notify_ready() {
    notify(&[NotifyState::Ready]);
}

/// Reports that the daemon is exiting.
pub fn notify_stopping() {
    notify(&[NotifyState::Stopping]);
}

/// Postpones the timeout of the current start or stop job until at least `duration` from now.
pub fn extend_timeout(duration: Duration) {
    let micros = u32::try_from(duration.as_micros()).unwrap_or(u32::MAX);
    notify(&[NotifyState::ExtendTimeoutUsec(micros)]);
}

/// Sends keep-alive messages until dropped, if the watchdog is enabled. Must run on the main
/// runtime.
///
/// The messages stop if that runtime no longer runs tasks or the container table is deadlocked.
/// They do not depend on the disk, the managers or the API thread pools, because a restart does not
/// help when those are slow.
pub async fn run_watchdog(engine: Engine) {
    let Some(timeout) = sd_notify::watchdog_enabled() else { return };
    loop {
        // This call blocks forever if the container table is deadlocked.
        drop(engine.list_plugin_containers());
        notify(&[NotifyState::Watchdog]);
        sleep(timeout / PINGS_PER_TIMEOUT).await;
    }
}

fn notify(state: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(state) {
        tracing::warn!(%error, "failed to notify the service manager");
    }
}
