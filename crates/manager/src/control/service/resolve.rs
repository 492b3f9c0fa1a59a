//! Replaces the names in a service's spec by ids. This happens in the writing transaction, so everything that is named
//! exists then.

use swarm_api::object::Stored;
use swarm_api::{
    Config, Driver, Network, PortConfig, Secret, Service, ServiceSpec, limits, name,
    volume_credentials,
};
use swarm_raft_store::{ResolveError, View};

use crate::control::network;
use crate::error::ApiError;

/// The spec with ids in place of names. Predefined node-local networks keep their names.
pub fn service(view: &View, mut spec: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    networks(view, &mut spec)?;
    restore_credentials(view, &mut spec)?;
    let mut file_bytes = 0;
    if let Some(container) = spec.task.as_mut().and_then(|t| t.container.as_mut()) {
        for secret in &mut container.secrets {
            let found = by_id_or_name::<Secret>(view, &secret.secret_id, &secret.secret_name)?;
            file_bytes += found.spec.as_ref().map_or(0, |spec| spec.data.len());
            secret.secret_id = found.id.clone();
            found.name().clone_into(&mut secret.secret_name);
        }
        for config in &mut container.configs {
            let found = by_id_or_name::<Config>(view, &config.config_id, &config.config_name)?;
            file_bytes += found.spec.as_ref().map_or(0, |spec| spec.data.len());
            config.config_id = found.id.clone();
            found.name().clone_into(&mut config.config_name);
        }
    }
    if file_bytes > limits::TASK_FILE_BYTES {
        return Err(ApiError::Invalid(format!(
            "service {}: its secrets and configs total {file_bytes} bytes; the limit is {}",
            spec.name(),
            limits::TASK_FILE_BYTES
        )));
    }
    Ok(spec)
}

/// Restores volume credentials that were redacted when the caller read the spec. Services cannot be renamed, so the name
/// identifies the stored one.
fn restore_credentials(view: &View, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let stored = view.by_name::<Service>(spec.name()).and_then(|found| found.spec.as_ref());
    volume_credentials::restore(spec, stored)
        .map_err(|error| ApiError::Invalid(format!("service {}: {error}", spec.name())))
}

/// The secret or config that is named: by id where one is given, else by name.
fn by_id_or_name<'a, T: Stored>(view: &'a View, id: &str, name: &str) -> Result<&'a T, ApiError> {
    let found = if id.is_empty() { view.resolve::<T>(name) } else { view.resolve::<T>(id) };
    found.map_err(|error| match error {
        // The spec was read before the object was removed, or is a former one.
        ResolveError::NotFound { .. } if !id.is_empty() && !name.is_empty() => {
            let (noun, another) = (T::NOUN, view.resolve::<T>(name).is_ok());
            let remedy = format!(
                ", and one made since under its name is another: 'service update --{noun}-add \
                 {name}' gives that one to the service"
            );
            let remedy = if another { remedy } else { String::new() };
            ApiError::NotFound(format!("{noun} {name} ({id}) was removed{remedy}"))
        }
        ResolveError::NotFound { reference, .. } => {
            ApiError::NotFound(format!("{} not found: {reference}", T::NOUN))
        }
        error => error.into(),
    })
}

fn networks(view: &View, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let publishes = spec.ports().iter().any(PortConfig::is_ingress);
    if publishes && !view.all::<Network>().any(Network::is_ingress) {
        let text = "ports cannot be published in ingress mode: the swarm has no ingress network";
        return Err(ApiError::Conflict(text.into()));
    }
    let binds = spec.ports().iter().any(|port| !port.is_ingress());
    let Some(task) = &mut spec.task else { return Ok(()) };
    let mut seen: Vec<String> = Vec::new();
    let mut attached: Vec<&Network> = Vec::new();
    for attachment in &mut task.networks {
        let wanted = attachment.target.clone();
        if !name::is_node_network(&wanted) {
            let found = view.resolve::<Network>(&wanted)?;
            if found.is_ingress() {
                let text = "service cannot be explicitly attached to the ingress network";
                return Err(ApiError::Invalid(text.into()));
            }
            if let Some((other, ours, theirs)) =
                network::overlapping(found, attached.iter().copied())
            {
                return Err(ApiError::Conflict(format!(
                    "a service cannot be on network {} and on network {}: their subnets {ours} and \
                     {theirs} overlap",
                    found.name(),
                    other.name()
                )));
            }
            attached.push(found);
            attachment.target = found.id.clone();
        }
        if seen.contains(&attachment.target) {
            let text = format!("service is already attached to network {wanted}");
            return Err(ApiError::Invalid(text));
        }
        seen.push(attachment.target.clone());
    }
    let in_lan = |network: &&Network| network.driver() == Driver::Macvlan;
    match attached.iter().find(|network| in_lan(network)) {
        Some(lan) if binds && attached.iter().all(in_lan) && seen.len() == attached.len() => {
            Err(ApiError::Invalid(format!(
                "ports cannot be published in host mode from network {}: tasks have addresses of \
                 their own there, and all their ports are open",
                lan.name()
            )))
        }
        _ => Ok(()),
    }
}
