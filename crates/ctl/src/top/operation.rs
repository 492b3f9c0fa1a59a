//! Changes that users make from here: what they are asked first, and how the managers are told.

use anyhow::{Result, bail};
use swarm_api::NodeAvailability;

use crate::client::Client;
use crate::service::rollback;
use crate::{node, service};

/// What somebody is about to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    pub kind: OperationKind,
    /// Of the service or node.
    pub id: String,
    pub name: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OperationKind {
    /// To so many tasks.
    Scale(u64),
    Restart,
    RollBack,
    Drain,
    Activate,
}

impl Operation {
    /// What is to be answered with yes or no.
    pub fn confirmation_prompt(&self) -> String {
        let name = &self.name;
        match self.kind {
            OperationKind::Scale(replicas) => format!("scale {name} to {replicas}?"),
            OperationKind::Restart => format!("replace all tasks of {name}, as an update does?"),
            OperationKind::RollBack => {
                format!("bring {name} back to the spec before its last change?")
            }
            OperationKind::Drain => format!("drain {name}, so that its tasks go elsewhere?"),
            OperationKind::Activate => format!("let {name} take tasks?"),
        }
    }

    /// Has the managers make it. Returns what was done, and their warnings.
    pub async fn execute(self, client: &Client) -> Result<String> {
        let (id, name) = (&self.id, &self.name);
        let (message, warnings) = match self.kind {
            OperationKind::Scale(replicas) => {
                let update = service::edit(client, id, |spec| {
                    if service::set_replicas(spec, replicas) {
                        return Ok(());
                    }
                    bail!("{name} has one task on each node")
                });
                (format!("{name} scaled to {replicas}"), update.await?.warnings)
            }
            OperationKind::Restart => {
                let update = service::edit(client, id, |spec| {
                    spec.task.get_or_insert_default().force_update += 1;
                    Ok(())
                });
                (format!("the tasks of {name} are being replaced"), update.await?.warnings)
            }
            OperationKind::RollBack => {
                let warnings = rollback::start(client, id, 0).await?.warnings;
                (format!("{name} is being rolled back"), warnings)
            }
            OperationKind::Drain => {
                set_availability(client, id, NodeAvailability::Drain).await?;
                (format!("{name} is being drained"), Vec::new())
            }
            OperationKind::Activate => {
                set_availability(client, id, NodeAvailability::Active).await?;
                (format!("{name} takes tasks"), Vec::new())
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
