//! Persists audit events. Followers forward them to the leader, so a former leader's last events survive a failover.

use std::time::Duration;

use swarm_access::audit::{Recorder, write_batch};
use swarm_access::managers::peers::PeerChannels;
use swarm_api::audit_client::AuditClient;
use swarm_api::{AuditEvent, ReportAuditEventsRequest};
use swarm_controller::clock::Clock;
use swarm_raft_store::Store;
use tokio::time::{sleep, timeout};

use crate::leader::state::{LeaderState, LeaderWatch};

/// Delay between batches. Limits the audit log to one extra transaction per interval.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for forwarding a batch to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Background task that flushes this manager's audit events to the store.
pub struct AuditForwarder {
    pub recorder: Recorder,
    pub store: Store,
    pub clock: Clock,
    pub leader_state: LeaderWatch,
    pub peers: PeerChannels,
}

impl AuditForwarder {
    /// Runs until dropped.
    pub async fn run(self) -> Result<(), String> {
        loop {
            self.recorder.wait_for_events().await;
            let (events, dropped) = self.recorder.take_batch();
            match self.flush(&events, dropped).await {
                Ok(()) if self.recorder.has_backlog() => continue,
                Ok(()) => {}
                Err(error) => {
                    tracing::debug!(error, "failed to persist audit events; retrying");
                    self.recorder.requeue(events, dropped);
                }
            }
            sleep(FLUSH_INTERVAL).await;
        }
    }

    /// Writes the events to the store on the leader, or forwards them to it. `dropped` counts the events that were lost
    /// because the queue was full.
    async fn flush(&self, events: &[AuditEvent], dropped: u64) -> Result<(), String> {
        let state = self.leader_state.borrow().clone();
        match state {
            LeaderState::Local { .. } => write_batch(&self.store, &self.clock, events, dropped)
                .await
                .map_err(|e| e.to_string()),
            LeaderState::Remote { leader, .. } => {
                let channel = self.peers.channel(&leader).map_err(|error| error.to_string())?;
                let request = ReportAuditEventsRequest { events: events.to_vec(), dropped };
                let mut client = AuditClient::new(channel);
                let response = timeout(FORWARD_TIMEOUT, client.report_audit_events(request)).await;
                let response = response.map_err(|_| "request timed out".to_owned())?;
                response.map(drop).map_err(|status| status.message().to_owned())
            }
            LeaderState::Unknown => Err("no leader elected".to_owned()),
        }
    }
}
