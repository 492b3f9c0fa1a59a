//! Passes the cluster's setting for inline encryption to the data plane.

use swarm_overlay_net::NodeNet;
use tokio::sync::watch;

use crate::session_state::SessionState;

/// Applies the setting of each session message, and keeps it while there is none. Never returns.
pub(crate) async fn follow_setting(net: NodeNet, mut session: watch::Receiver<SessionState>) {
    loop {
        let setting =
            session.borrow_and_update().message.as_ref().map(|message| message.inline_encryption);
        if let Some(is_enabled) = setting {
            net.set_inline_encryption(is_enabled).await;
        }

        if session.changed().await.is_err() {
            // The session has ended permanently, and the agent is about to stop.
            return std::future::pending().await;
        }
    }
}
