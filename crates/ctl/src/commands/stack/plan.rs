//! Plans a deployment by comparing a Compose stack with the cluster state. Performs no I/O. Conflicts are detected here,
//! before any change is applied.

use std::collections::BTreeSet;

use anyhow::{Error, Result};
use swarm_api::object::Stored;
use swarm_api::service_spec::Mode;
use swarm_api::{Config, Network, Secret, Service, ServiceSpec, name};
use swarm_compose::{Stack, StackConfig, StackNetwork, StackSecret};

use super::stack_name;
use crate::error::join_errors;

/// Objects that currently exist in the cluster.
#[derive(Debug, Default)]
pub struct ExistingObjects {
    /// All networks.
    pub networks: Vec<Network>,
    /// All secrets, without data.
    pub secrets: Vec<Secret>,
    /// All configs, with data.
    pub configs: Vec<Config>,
    /// All services.
    pub services: Vec<Service>,
}

/// Planned network, secret and config changes, and the services to prune.
#[derive(Debug, Default)]
pub struct Plan<'a> {
    /// Services to remove because they are no longer in the Compose file.
    pub services_to_remove: Vec<&'a Service>,
    /// New networks.
    pub new_networks: Vec<&'a StackNetwork>,
    /// New secrets.
    pub new_secrets: Vec<&'a StackSecret>,
    /// Existing secrets, each with its stored object. Their labels are always updated.
    pub secrets_to_update: Vec<(&'a StackSecret, &'a Secret)>,
    /// New configs.
    pub new_configs: Vec<&'a StackConfig>,
    /// Existing configs that need a label update.
    pub configs_to_update: Vec<(&'a StackConfig, &'a Config)>,
}

fn find_by_name<'a, T: Stored>(objects: &'a [T], name: &str) -> Option<&'a T> {
    objects.iter().find(|o| o.name() == name)
}

/// Builds the plan. Fails with a list of all conflicts and missing external objects.
pub fn build<'a>(stack: &'a Stack, existing: &'a ExistingObjects, prune: bool) -> Result<Plan<'a>> {
    let mut plan = Plan::default();
    let mut errors = Vec::new();
    plan_networks(stack, existing, &mut plan, &mut errors);
    plan_secrets(stack, existing, &mut plan, &mut errors);
    plan_configs(stack, existing, &mut plan, &mut errors);
    let desired_names: BTreeSet<&str> = stack.services.iter().map(|s| s.spec.name()).collect();
    for service in &stack.services {
        let name = service.spec.name();
        if let Some(current) = find_by_name(&existing.services, name)
            && stack_name(current) != Some(&stack.name)
        {
            let message = format!(
                "service {name} already exists and does not belong to stack {}: remove it or \
                 use a different stack name",
                stack.name
            );
            errors.push(Error::msg(stack.diagnostic(format!("services.{}", service.key), message)));
        }
    }
    if prune {
        let in_stack = existing.services.iter().filter(|s| stack_name(*s) == Some(&stack.name));
        plan.services_to_remove =
            in_stack.filter(|s| !desired_names.contains(s.spec_name())).collect();
    }
    join_errors(errors)?;
    Ok(plan)
}

fn plan_networks<'a>(
    stack: &'a Stack,
    existing: &ExistingObjects,
    plan: &mut Plan<'a>,
    errors: &mut Vec<Error>,
) {
    for network in &stack.networks {
        let name = &network.name;
        match find_by_name(&existing.networks, name) {
            None if !network.external => plan.new_networks.push(network),
            None if name::is_predefined_network(name) => {}
            None => errors.push(missing_external(stack, "network", &network.key, name)),
            // Reusing the network would expose this stack's services to the stack that created it.
            Some(current) if !network.external => {
                if let Some(owner) = stack_name(current).filter(|owner| *owner != stack.name) {
                    let message = format!(
                        "network {name} exists and belongs to stack {owner}: remove it, or declare \
                         it as external to share it"
                    );
                    let path = format!("networks.{}", network.key);
                    errors.push(Error::msg(stack.diagnostic(path, message)));
                }
            }
            Some(_) => {}
        }
    }
}

fn plan_secrets<'a>(
    stack: &'a Stack,
    existing: &'a ExistingObjects,
    plan: &mut Plan<'a>,
    errors: &mut Vec<Error>,
) {
    for secret in &stack.secrets {
        match find_by_name(&existing.secrets, &secret.name) {
            Some(_) if secret.external => {}
            Some(current) => plan.secrets_to_update.push((secret, current)),
            None if secret.external => {
                errors.push(missing_external(stack, "secret", &secret.key, &secret.name))
            }
            None => plan.new_secrets.push(secret),
        }
    }
}

fn plan_configs<'a>(
    stack: &'a Stack,
    existing: &'a ExistingObjects,
    plan: &mut Plan<'a>,
    errors: &mut Vec<Error>,
) {
    for config in &stack.configs {
        match find_by_name(&existing.configs, &config.name) {
            Some(_) if config.external => {}
            Some(current) => {
                let stored = current.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
                if stored != config.spec.annotations.as_ref() {
                    plan.configs_to_update.push((config, current));
                }
            }
            None if config.external => {
                errors.push(missing_external(stack, "config", &config.key, &config.name))
            }
            None => plan.new_configs.push(config),
        }
    }
}

/// Returns the error for an external object that does not exist.
fn missing_external(stack: &Stack, kind: &str, key: &str, name: &str) -> Error {
    let file = if kind == "network" { "" } else { " FILE" };
    let message = format!(
        "{kind} \"{name}\" is declared as external, but could not be found: create it with \
         'swarmctl {kind} create {name}{file}' before the stack is deployed"
    );
    Error::msg(stack.diagnostic(format!("{kind}s.{key}"), message))
}

/// Returns the existing service that `desired` updates, if any.
///
/// Copies the force-update counter of that service into `desired`, so that its tasks are not replaced needlessly. If the
/// service is autoscaled, also copies its replica count, clamped to the new autoscaling range.
pub fn merge_existing<'a>(
    desired: &mut ServiceSpec,
    existing: &'a ExistingObjects,
) -> Option<&'a Service> {
    let stored = find_by_name(&existing.services, desired.name())?;
    if let (Some(desired), Some(stored)) = (&mut desired.task, stored.task_spec()) {
        desired.force_update = stored.force_update;
    }
    if let (Some(rule), Some(Mode::Replicated(mode)), Some(replicas)) =
        (&desired.autoscale, &mut desired.mode, stored.replicas())
    {
        mode.replicas = replicas.min(rule.max).max(rule.min);
    }
    Some(stored)
}

#[cfg(test)]
mod tests;
