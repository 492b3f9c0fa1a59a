//! Cluster operations available in the dashboard: confirmation prompts and execution.

use anyhow::{Result, bail};
use swarm_api::NodeAvailability;

use crate::client::Client;
use crate::commands::service::rollback;
use crate::commands::{node, service};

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
    pub async fn execute(self, client: &Client) -> Result<String> {
        let (id, name) = (&self.id, &self.name);
        let (message, warnings) = match self.kind {
            OperationKind::Scale(replicas) => {
                let update = service::edit(client, id, |spec| {
                    if service::set_replicas(spec, replicas) {
                        return Ok(());
                    }
                    bail!("cannot scale global service {name}")
                });
                (format!("{name} scaled to {replicas}"), update.await?.warnings)
            }
            OperationKind::Restart => {
                let update = service::edit(client, id, |spec| {
                    spec.task.get_or_insert_default().force_update += 1;
                    Ok(())
                });
                (format!("restarting tasks of {name}"), update.await?.warnings)
            }
            OperationKind::RollBack => {
                let warnings = rollback::start_rollback(client, id, 0).await?.warnings;
                (format!("rolling back {name}"), warnings)
            }
            OperationKind::Drain => {
                set_availability(client, id, NodeAvailability::Drain).await?;
                (format!("draining {name}"), Vec::new())
            }
            OperationKind::Activate => {
                set_availability(client, id, NodeAvailability::Active).await?;
                (format!("{name} activated"), Vec::new())
            }
        };
        Ok(std::iter::once(message).chain(warnings).collect::<Vec<_>>().join("; "))
    }
}

async fn set_availability(client: &Client, id: &str, availability: NodeAvailability) -> Result<()> {
    let update = node::update_spec(client, id, |spec| {
        spec.set_availability(availability);
        Ok(())
    });
    update.await.map(drop)
}
