//! Reloads the configuration on SIGHUP.

use std::sync::Arc;

use swarm_docker_api::Api;
use tokio::signal::unix::Signal;

use crate::host::Host;

/// Reloads the configuration for each signal until the daemon stops. A panic is fatal for the
/// daemon.
pub fn spawn(host: &Arc<Host>, mut hangups: Signal, api: Api) {
    let config = host.config.clone();
    let engine = host.engine.clone();
    let reloads = tokio::spawn(host.cancel.clone().run_until_cancelled_owned(async move {
        while hangups.recv().await.is_some() {
            if config.reload(engine.images()).await {
                api.emit_reload_event();
            }
        }
    }));

    let fatal = host.fatal_error.clone();
    tokio::spawn(async move {
        if let Err(error) = reloads.await {
            fatal.send_replace(Some(format!("configuration reload failed: {error}")));
        }
    });
}
