//! Service and node operations of the web UI. They use the same control API calls as `swarmctl`.

use swarm_api::service_spec::Mode;
use swarm_api::{
    GetNodeRequest, GetServiceRequest, Node, NodeAvailability, RemoveServiceRequest,
    ReplicatedMode, Service, ServiceSpec, UpdateNodeRequest, UpdateServiceRequest,
};
use swarm_client::{CallError, Client, call};
use tonic::{Code, Status};

/// Maximum number of attempts for an update that conflicts with concurrent changes.
const MAX_ATTEMPTS: u32 = 10;

/// An operation on a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceAction {
    Scale(u64),
    Restart,
    /// Rolls back to the specified version, or to the previous version if 0.
    Rollback(u64),
    Remove,
}

impl ServiceAction {
    /// Parses an action from its name and form value.
    pub fn parse(name: &str, value: &str) -> Result<Self, String> {
        let number = |expected: &str| {
            let number: Result<u64, _> = value.trim().parse();
            number.map_err(|_| format!("invalid value \"{value}\": expected {expected}"))
        };
        match name {
            "scale" => Ok(Self::Scale(number("a replica count")?)),
            "restart" => Ok(Self::Restart),
            "rollback" if value.is_empty() => Ok(Self::Rollback(0)),
            "rollback" => Ok(Self::Rollback(number("a version number")?)),
            "remove" => Ok(Self::Remove),
            _ => Err(format!("unknown action \"{name}\"")),
        }
    }

    /// Executes the action and returns a status message.
    pub async fn execute(self, client: &Client, name: &str) -> Result<String, CallError> {
        match self {
            Self::Scale(replicas) => {
                update_spec(client, name, |spec| set_replicas(spec, replicas)).await?;
                Ok(format!("Scaled {name} to {replicas}"))
            }
            Self::Restart => {
                let restart = |spec: &mut ServiceSpec| {
                    spec.task.get_or_insert_default().force_update += 1;
                    Ok(())
                };
                update_spec(client, name, restart).await?;
                Ok(format!("Restarting {name}"))
            }
            Self::Rollback(version) => {
                update_with_retry(client, name, |_, request| {
                    (request.rollback, request.rollback_to) = (version == 0, version);
                    Ok(())
                })
                .await?;
                Ok(format!("Rolling back {name}"))
            }
            Self::Remove => {
                call!(client, remove_service, RemoveServiceRequest { service: name.to_owned() })?;
                Ok(format!("Removed {name}"))
            }
        }
    }
}

fn set_replicas(spec: &mut ServiceSpec, replicas: u64) -> Result<(), Status> {
    match spec.mode() {
        Mode::Replicated(_) => {
            spec.mode = Some(Mode::Replicated(ReplicatedMode { replicas }));
            Ok(())
        }
        _ => Err(Status::invalid_argument("only replicated services can be scaled")),
    }
}

async fn update_spec(
    client: &Client,
    name: &str,
    change: impl Fn(&mut ServiceSpec) -> Result<(), Status>,
) -> Result<(), CallError> {
    update_with_retry(client, name, |service, request| {
        let mut spec = service.spec.unwrap_or_default();
        change(&mut spec)?;
        request.spec = Some(spec);
        Ok(())
    })
    .await
}

/// Updates a service based on its current version, and retries on a version conflict.
async fn update_with_retry(
    client: &Client,
    name: &str,
    build_request: impl Fn(Service, &mut UpdateServiceRequest) -> Result<(), Status>,
) -> Result<(), CallError> {
    let mut attempt = 1;
    loop {
        let lookup = GetServiceRequest { service: name.to_owned() };
        let service = call!(client, get_service, lookup)?.service.unwrap_or_default();
        let mut request = UpdateServiceRequest {
            service_id: service.id.clone(),
            version: service.meta.as_ref().and_then(|meta| meta.version),
            ..UpdateServiceRequest::default()
        };
        build_request(service, &mut request).map_err(CallError::Rejected)?;
        match call!(client, update_service, request) {
            Err(error) if is_conflict(&error) && attempt < MAX_ATTEMPTS => attempt += 1,
            result => return result.map(drop),
        }
    }
}

/// Sets a node's availability and returns a status message.
pub async fn set_availability(
    client: &Client,
    node_id: &str,
    action: &str,
) -> Result<String, CallError> {
    let (availability, outcome) = match action {
        "active" => (NodeAvailability::Active, "is now active"),
        "pause" => (NodeAvailability::Pause, "is now paused"),
        "drain" => (NodeAvailability::Drain, "is draining"),
        _ => {
            let status = Status::invalid_argument(format!("unknown action \"{action}\""));
            return Err(CallError::Rejected(status));
        }
    };
    let mut attempt = 1;
    loop {
        let lookup = GetNodeRequest { node: node_id.to_owned() };
        let node: Node = call!(client, get_node, lookup)?.node.unwrap_or_default();
        let mut spec = node.spec.clone().unwrap_or_default();
        spec.set_availability(availability);
        let request = UpdateNodeRequest {
            node_id: node.id.clone(),
            version: node.meta.as_ref().and_then(|meta| meta.version),
            spec: Some(spec),
        };
        match call!(client, update_node, request) {
            Err(error) if is_conflict(&error) && attempt < MAX_ATTEMPTS => attempt += 1,
            result => return result.map(|_| format!("{} {outcome}", node.hostname())),
        }
    }
}

/// Returns whether the update failed because the object was modified after it was read.
fn is_conflict(error: &CallError) -> bool {
    matches!(error, CallError::Rejected(status) if status.code() == Code::Aborted)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_action_from_form() {
        assert_eq!(ServiceAction::parse("scale", " 3 "), Ok(ServiceAction::Scale(3)));
        assert_eq!(ServiceAction::parse("rollback", ""), Ok(ServiceAction::Rollback(0)));
        assert_eq!(ServiceAction::parse("rollback", "4"), Ok(ServiceAction::Rollback(4)));
        for (name, value) in [("scale", "-1"), ("scale", ""), ("drop", "")] {
            assert!(ServiceAction::parse(name, value).is_err(), "{name} {value}");
        }
    }
}
