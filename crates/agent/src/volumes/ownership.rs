//! Ends the writes to a repository when its volume may have another node.
//!
//! A backup removes the locks of all earlier jobs of its cluster, because their node may be lost.
//! If such a job were still deleting old backups, it could delete data that the new one uses.

use std::time::Duration;

use swarm_api::id::Id;
use swarm_api::{Node, Volume};
use tokio::sync::watch;
use tokio::time::timeout;

use super::context::Context;
use crate::assignment::Assignments;
use crate::session_state::SessionState;

/// Time without a session after which the managers may have given the volume to another node. It
/// exceeds the duration of an election.
const ISOLATION_TIME: Duration = Duration::from_secs(15);

/// Reason that the node can no longer rely on having the volume.
#[derive(Debug, thiserror::Error)]
pub enum OwnershipLost {
    #[error("the volume is no longer on this node")]
    Reassigned,
    #[error("the node has lost its connection to the managers")]
    Isolated,
}

/// Runs `work`, but drops it as soon as the volume may be on another node.
pub async fn while_owner<T>(
    context: &Context,
    volume_id: &Id<Volume>,
    work: impl Future<Output = T>,
) -> Result<T, OwnershipLost> {
    let mut assignments = context.assignments.clone();
    let reassigned = async {
        // An error means that the agent has stopped.
        let _ = assignments
            .wait_for(|all| !all.as_ref().is_some_and(|a| owns(a, &context.node_id, volume_id)))
            .await;
    };

    tokio::select! {
        biased;
        () = reassigned => Err(OwnershipLost::Reassigned),
        () = wait_until_isolated(context.session.clone()) => Err(OwnershipLost::Isolated),
        result = work => Ok(result),
    }
}

fn owns(assignments: &Assignments, node_id: &Id<Node>, volume_id: &Id<Volume>) -> bool {
    let volume = assignments.volumes.get(volume_id).and_then(|assigned| assigned.volume.as_ref());
    volume.is_some_and(|volume| volume.node_id() == Some(node_id))
}

/// Waits until the node has had no session for [`ISOLATION_TIME`], or the agent has stopped.
async fn wait_until_isolated(mut session: watch::Receiver<SessionState>) {
    while session.wait_for(|state| state.connection.is_none()).await.is_ok() {
        let reconnected = session.wait_for(|state| state.connection.is_some());
        if !matches!(timeout(ISOLATION_TIME, reconnected).await, Ok(Ok(_))) {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::sleep;
    use tonic::transport::Channel;

    use super::*;
    use crate::session_state::Connection;

    #[tokio::test(start_paused = true)]
    async fn only_a_lasting_loss_of_the_session_is_isolation() {
        let session = watch::Sender::new(SessionState::default());
        let isolated = tokio::spawn(wait_until_isolated(session.subscribe()));

        sleep(ISOLATION_TIME / 2).await;
        let connection = Connection {
            channel: Channel::from_static("http://127.0.0.1:1").connect_lazy(),
            manager_addr: String::new(),
            session_id: String::new(),
        };
        session.send_modify(|state| state.connection = Some(connection));
        sleep(ISOLATION_TIME * 2).await;
        assert!(!isolated.is_finished());

        session.send_modify(|state| state.connection = None);
        timeout(ISOLATION_TIME * 2, isolated).await.unwrap().unwrap();
    }
}
