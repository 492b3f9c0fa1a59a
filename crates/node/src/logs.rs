//! Runs the log forwarder, and passes the cluster's log settings to it.

use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::host::Host;

/// Interval for checking whether a node without a session has left its cluster.
const MEMBERSHIP_INTERVAL: Duration = Duration::from_secs(2);

/// Forwards logs until the daemon stops. A panic is fatal for the daemon.
pub fn spawn(host: Arc<Host>) -> JoinHandle<()> {
    let forwarding = tokio::spawn(host.logs.clone().run(host.engine.clone()));
    tokio::spawn(async move {
        let result = tokio::select! {
            result = forwarding => result.flatten(),
            () = apply_cluster_settings(&host) => Ok(()),
        };
        if let Err(error) = result {
            host.fatal_error.send_replace(Some(format!("log forwarding failed: {error}")));
        }
    })
}

/// Applies the settings of each session message. Never returns.
async fn apply_cluster_settings(host: &Host) {
    let mut session = host.session.subscribe();
    loop {
        let settings = session.borrow_and_update().message.as_ref().map(|message| {
            let node_id = message.node.as_ref().map(|node| node.id.clone()).unwrap_or_default();
            (message.default_log_driver.clone(), message.log_export.clone(), node_id)
        });

        // A member keeps its settings while it has no session. Otherwise the defaults apply.
        let is_waiting = settings.is_none() && host.state_dir.has_membership();
        if !is_waiting {
            let (driver, export, node_id) = settings.unwrap_or_default();
            host.logs.set_task_default(driver);
            host.logs.set_export(export, node_id).await;
        }

        tokio::select! {
            // The host holds the sender, so the channel cannot close.
            _ = session.changed() => {}
            () = sleep(MEMBERSHIP_INTERVAL), if is_waiting => {}
        }
    }
}
