//! Cluster operations available in the dashboard: confirmation prompts and execution.

use swarm_api::NodeAvailability;
use swarm_client::{CallError, Client};

/// An operation on a service or node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub kind: OperationKind,
    /// Service or node ID.
    pub id: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// Scales to this number of replicas.
    Scale(u64),
    Restart,
    RollBack,
    Drain,
    Activate,
}

impl Operation {
    /// Returns the confirmation prompt.
    pub fn confirmation_prompt(&self) -> String {
        let name = &self.name;
        match self.kind {
            OperationKind::Scale(replicas) => format!("scale {name} to {replicas}?"),
            OperationKind::Restart => format!("restart all tasks of {name} with a rolling update?"),
            OperationKind::RollBack => format!("roll back {name} to its previous spec?"),
            OperationKind::Drain => format!("drain {name} and reschedule its tasks?"),
            OperationKind::Activate => format!("activate {name}?"),
        }
    }

    /// Executes the operation. Returns a status message that includes any manager warnings.
    pub async fn execute(self, client: Client) -> Result<String, CallError> {
        let Self { kind, id, name } = &self;
        let message = match *kind {
            OperationKind::Scale(replicas) => {
                let update = client.scale_service(id, replicas).await?;
                update.with_warnings(format!("{name} scaled to {replicas}"))
            }
            OperationKind::Restart => {
                let update = client.restart_service(id).await?;
                update.with_warnings(format!("restarting tasks of {name}"))
            }
            OperationKind::RollBack => {
                let update = client.roll_back_service(id, 0).await?;
                update.with_warnings(format!("rolling back {name}"))
            }
            OperationKind::Drain => {
                client.set_node_availability(id, NodeAvailability::Drain).await?;
                format!("draining {name}")
            }
            OperationKind::Activate => {
                client.set_node_availability(id, NodeAvailability::Active).await?;
                format!("{name} activated")
            }
        };
        Ok(message)
    }
}
