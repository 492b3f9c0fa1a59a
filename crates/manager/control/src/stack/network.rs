//! Creates and updates the networks of a stack. A setting that cannot change on an existing network
//! is an error.

use swarm_access::error::ApiError;
use swarm_api::object::Stored;
use swarm_api::{Driver, Network, NetworkSpec};

use super::writer::StackWriter;
use crate::network;
use crate::operator::ownership::stack_name;

/// Creates the network, or updates the existing network with the same name.
pub fn apply(writer: &mut StackWriter<'_>, mut spec: NetworkSpec) -> Result<(), ApiError> {
    let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name).to_owned();
    let written = match writer.tx.view().by_name::<Network>(&name).cloned() {
        None => {
            let new = Network { id: writer.new_id(), spec: Some(spec), ..Network::default() };
            network::create_one(writer.tx, new.clone())?;
            new
        }
        Some(stored) => {
            let current = stored.spec.clone().unwrap_or_default();
            keep_equivalent_settings(&mut spec, &current);

            // A stack may use an existing network that it does not own, if only the labels differ.
            let is_member = stack_name(&stored) == writer.stack;
            if !is_member {
                spec.annotations.clone_from(&current.annotations);
            }
            if spec == current {
                return Ok(());
            }
            if !is_member {
                return Err(ApiError::Conflict(format!(
                    "network {name} exists with other settings and does not belong to stack {}: \
                     remove it, or declare it as external",
                    writer.stack
                )));
            }

            let updated =
                network::apply_spec(writer.tx.view(), stored, spec).map_err(add_rename_hint)?;
            writer.tx.update(updated.clone())?;
            updated
        }
    };

    writer.warnings.extend(network::warnings(writer.tx.view(), &written));
    Ok(())
}

/// Restores the network of an earlier revision. An existing network keeps its subnets, because they
/// can only expand.
pub fn restore(writer: &mut StackWriter<'_>, mut spec: NetworkSpec) -> Result<(), ApiError> {
    let name = spec.annotations.as_ref().map_or("", |annotations| &annotations.name);
    if let Some(stored) = writer.tx.view().by_name::<Network>(name)
        && stored.spec.as_ref().is_some_and(|current| current.ipam != spec.ipam)
    {
        writer.warnings.push(format!(
            "network {} keeps its current subnets, because their addresses may be in use",
            stored.name()
        ));
        // `apply` keeps the current subnets of a spec that has none.
        spec.ipam.clear();
    }
    apply(writer, spec)
}

/// Copies into `spec` the settings of `current` that already satisfy it, so that they do not count
/// as changes: the subnets if `spec` names none, and driver options that are written differently
/// but mean the same encryption and MTU.
fn keep_equivalent_settings(spec: &mut NetworkSpec, current: &NetworkSpec) {
    if spec.ipam.is_empty() {
        spec.ipam.clone_from(&current.ipam);
    }
    if Driver::from_spec(Some(spec)) == Driver::Overlay
        && spec.is_encrypted() == current.is_encrypted()
        && network::configured_mtu(spec) == network::configured_mtu(current)
    {
        spec.driver_opts.clone_from(&current.driver_opts);
    }
}

fn add_rename_hint(error: ApiError) -> ApiError {
    match error {
        ApiError::Invalid(message) => ApiError::Invalid(format!(
            "{message}; rename the network in the Compose file to move the services to a new \
             network, or remove the stack first"
        )),
        other => other,
    }
}
