//! Service and node actions of the web UI: parses the form values and formats the results of SDK
//! operations.

use swarm_api::NodeAvailability;
use swarm_client::{CallError, Client, call};
use swarm_rpc::{PromoteServiceRequest, RemoveServiceRequest};
use tonic::Status;

/// An operation on a service.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceAction {
    Scale(u64),
    Restart,
    /// Rolls back to the specified version, or to the previous version if 0.
    Rollback(u64),
    /// Promotes the canary release of the spec version that the page showed.
    Promote(u64),
    Remove,
}

/// Error returned for a form that does not describe a [`ServiceAction`].
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum InvalidAction {
    #[error("unknown action \"{0}\"")]
    Unknown(String),
    #[error("invalid value \"{value}\": expected {expected}")]
    Value { value: String, expected: &'static str },
}

fn parse_number(value: &str, expected: &'static str) -> Result<u64, InvalidAction> {
    value.trim().parse().map_err(|_| InvalidAction::Value { value: value.to_owned(), expected })
}

impl ServiceAction {
    /// Parses an action from its name and form value.
    pub fn parse(name: &str, value: &str) -> Result<Self, InvalidAction> {
        match name {
            "scale" => Ok(Self::Scale(parse_number(value, "a replica count")?)),
            "restart" => Ok(Self::Restart),
            "rollback" if value.is_empty() => Ok(Self::Rollback(0)),
            "rollback" => Ok(Self::Rollback(parse_number(value, "a revision number")?)),
            "promote" => Ok(Self::Promote(parse_number(value, "a spec version")?)),
            "remove" => Ok(Self::Remove),
            _ => Err(InvalidAction::Unknown(name.to_owned())),
        }
    }

    /// Executes the action and returns a status message that includes any manager warnings.
    pub async fn execute(self, client: &Client, name: &str) -> Result<String, CallError> {
        match self {
            Self::Scale(count) => {
                let update = client.scale_service(name, count).await?;
                Ok(update.with_warnings(format!("Scaled {name} to {count}")))
            }
            Self::Restart => {
                let update = client.restart_service(name).await?;
                Ok(update.with_warnings(format!("Restarting {name}")))
            }
            Self::Rollback(version) => {
                let update = client.roll_back_service(name, version).await?;
                Ok(update.with_warnings(format!("Rolling back {name}")))
            }
            Self::Promote(version) => {
                let request =
                    PromoteServiceRequest { service: name.to_owned(), spec_version: Some(version) };
                call!(client, promote_service, request)?;
                Ok(format!("Promoting the new version of {name}"))
            }
            Self::Remove => {
                call!(client, remove_service, RemoveServiceRequest { service: name.to_owned() })?;
                Ok(format!("Removed {name}"))
            }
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

    let node = client.set_node_availability(node_id, availability).await?;
    Ok(format!("{} {outcome}", node.hostname()))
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
