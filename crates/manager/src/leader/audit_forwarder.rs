//! Persists audit events. Followers forward them to the leader, so a former leader's last events
//! survive a failover.

use std::time::Duration;

use swarm_access::audit::{Recorder, write_batch};
use swarm_access::managers::peers::PeerChannels;
use swarm_api::AuditEvent;
use swarm_controller::clock::Clock;
use swarm_controller::{Controller, JobError, Jobs, Next};
use swarm_raft_store::{Change, Store, View};
use swarm_rpc::ReportAuditEventsRequest;
use swarm_rpc::audit_client::AuditClient;
use tokio::time::timeout;

use crate::leader::state::{LeaderState, LeaderWatch};

/// Delay between batches. Limits the audit log to one extra transaction per interval.
const FLUSH_INTERVAL: Duration = Duration::from_secs(1);
/// Time after which a run without events ends, so that it does not count as hung.
const MAX_WAIT: Duration = Duration::from_secs(300);
/// Timeout for forwarding a batch to the leader.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(5);

/// Flushes this manager's audit events to the store.
pub struct AuditForwarder {
    pub recorder: Recorder,
    pub store: Store,
    pub clock: Clock,
    pub leader_state: LeaderWatch,
    pub peers: PeerChannels,
}

impl Controller for AuditForwarder {
    type Input = ();
    const NAME: &'static str = "audit-forwarding";
    const MAX_RETRY_DELAY: Duration = FLUSH_INTERVAL;

    fn is_relevant(_: &Change) -> bool {
        false
    }

    fn inputs(&self, _: &View) -> Jobs<()> {
        Jobs::single()
    }

    async fn run(&self, _: &str, (): ()) -> Result<Next, JobError> {
        if timeout(MAX_WAIT, self.recorder.wait_for_events()).await.is_err() {
            return Ok(Next::immediately());
        }

        let (events, dropped) = self.recorder.take_batch();
        if let Err(error) = self.flush(&events, dropped).await {
            self.recorder.requeue(events, dropped);
            return Err(error);
        }

        if self.recorder.has_backlog() {
            return Ok(Next::immediately());
        }
        Ok(Next::after(FLUSH_INTERVAL))
    }
}

impl AuditForwarder {
    /// Writes the events to the store on the leader, or forwards them to it. `dropped` counts the
    /// events that were lost because the queue was full.
    async fn flush(&self, events: &[AuditEvent], dropped: u64) -> Result<(), JobError> {
        let state = self.leader_state.borrow().clone();
        match state {
            LeaderState::Local { .. } => {
                write_batch(&self.store, &self.clock, events, dropped).await.map_err(JobError::from)
            }
            LeaderState::Remote { leader, .. } => {
                let channel = self.peers.channel(&leader).map_err(JobError::failed)?;
                let request = ReportAuditEventsRequest { events: events.to_vec(), dropped };
                let mut client = AuditClient::new(channel);
                timeout(FORWARD_TIMEOUT, client.report_audit_events(request))
                    .await
                    .map_err(|_| JobError::failed("request timed out"))?
                    .map_err(|status| JobError::failed(status.message()))?;
                Ok(())
            }
            LeaderState::Unknown => Err(JobError::LeadershipLost),
        }
    }
}
