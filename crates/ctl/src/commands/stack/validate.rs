//! Validates a deployment with a dry run before any change is applied. Managers have no access to the Compose files, so
//! the source position is added to their errors here.

use anyhow::{Error, Result};
use swarm_api::{Annotations, SimulatedChanges};
use swarm_compose::Stack;

use crate::client::Client;
use crate::dry_run::{self, Change};
use crate::error::DaemonError;

/// Fails if the managers would reject any change in `batch`.
pub async fn validate_batch(client: &Client, stack: &Stack, batch: Change) -> Result<()> {
    match dry_run::validate_change(client, batch.clone()).await {
        Ok(()) => Ok(()),
        Err(error) => Err(with_position(client, stack, batch, error).await),
    }
}

/// Adds the source position of the rejected change to `error`, if it can be determined.
async fn with_position(client: &Client, stack: &Stack, batch: Change, error: Error) -> Error {
    let Change::Batch(batch) = batch else { return error };
    let Some(rejection) = error.downcast_ref::<DaemonError>() else { return error };
    let Some(path) = find_rejected_change(client, &batch, rejection)
        .await
        .and_then(|c| compose_key_path(stack, &c))
    else {
        return error;
    };
    let message = stack.diagnostic(path, rejection.message.clone()).to_string();
    DaemonError { code: rejection.code, message }.into()
}

/// Finds the first rejected change by bisecting prefixes of the batch.
async fn find_rejected_change(
    client: &Client,
    batch: &SimulatedChanges,
    rejection: &DaemonError,
) -> Option<Change> {
    let (mut accepted_len, mut rejected_len) = (0, batch.changes.len());
    while rejected_len - accepted_len > 1 {
        let middle = accepted_len + (rejected_len - accepted_len) / 2;
        let prefix = SimulatedChanges { changes: batch.changes[..middle].to_vec() };
        match dry_run::validate_change(client, Change::Batch(prefix)).await {
            Ok(()) => accepted_len = middle,
            Err(error) if error.downcast_ref::<DaemonError>() == Some(rejection) => {
                rejected_len = middle
            }
            // Several changes are invalid, or only their combination is, so there is no single position.
            Err(_) => return None,
        }
    }
    batch.changes.get(accepted_len)?.change.clone()
}

/// Returns the key path in the Compose file, such as `services.web`, of the object that `change` affects.
fn compose_key_path(stack: &Stack, change: &Change) -> Option<String> {
    let name = |annotations: Option<&Annotations>| annotations.map(|a| a.name.clone());
    match change {
        Change::CreateService(_) | Change::UpdateService(_) => {
            let spec = match change {
                Change::CreateService(request) => request.spec.as_ref()?,
                Change::UpdateService(request) => request.spec.as_ref()?,
                _ => return None,
            };
            let object_name = name(spec.annotations.as_ref())?;
            let entry = stack
                .services
                .iter()
                .find(|s| name(s.spec.annotations.as_ref()).as_ref() == Some(&object_name));
            Some(format!("services.{}", entry?.key))
        }
        Change::CreateNetwork(request) => {
            let object_name = name(request.spec.as_ref()?.annotations.as_ref())?;
            let entry = stack.networks.iter().find(|network| network.name == object_name);
            Some(format!("networks.{}", entry?.key))
        }
        Change::CreateSecret(request) => {
            let object_name = name(request.spec.as_ref()?.annotations.as_ref())?;
            let entry = stack.secrets.iter().find(|secret| secret.name == object_name);
            Some(format!("secrets.{}", entry?.key))
        }
        Change::CreateConfig(request) => {
            let object_name = name(request.spec.as_ref()?.annotations.as_ref())?;
            let entry = stack.configs.iter().find(|config| config.name == object_name);
            Some(format!("configs.{}", entry?.key))
        }
        _ => None,
    }
}
