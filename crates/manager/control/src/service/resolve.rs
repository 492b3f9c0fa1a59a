//! Resolves names in a service spec to IDs. Runs inside the write transaction, so all referenced
//! objects exist at commit time.

use std::collections::BTreeSet;

use swarm_access::error::ApiError;
use swarm_api::container::env_secret;
use swarm_api::object::Stored;
use swarm_api::stack::policy::PermissionKind;
use swarm_api::{
    ApiClient, Config, Network, NetworkAttachmentConfig, PortConfig, Secret, SecretReference,
    Service, ServiceSpec, limits, name,
};
use swarm_raft_store::{ResolveError, View};
use swarm_spec::redact::values;
use swarm_spec::volume_credentials;

use crate::network;
use crate::policy::check_secret_use;
use crate::secret_config::SecretOrConfig;

/// Returns the spec with names replaced by IDs. Predefined node-local networks keep their names.
pub fn service(view: &View, mut spec: ServiceSpec) -> Result<ServiceSpec, ApiError> {
    resolve_networks(view, &mut spec)?;
    super::network_policy::check_enforceable(view, &spec)?;
    restore_redacted(view, &mut spec)?;

    let mut total_bytes = 0;
    let mut secrets_in_variables = BTreeSet::new();
    if let Some(container) = spec.task.as_mut().and_then(|task| task.container.as_mut()) {
        for secret in &mut container.secrets {
            let stored = by_id_or_name::<Secret>(view, &secret.secret_id, &secret.secret_name)?;
            // A secret that sets several environment variables is sent to the task once, so its
            // size counts once. `insert` returns false for a repetition.
            let is_already_counted =
                secret.env.is_some() && !secrets_in_variables.insert(&stored.id);
            if !is_already_counted {
                total_bytes += stored.spec.as_ref().map_or(0, |spec| spec.data.len());
            }
            set_reference(stored, &mut secret.secret_id, &mut secret.secret_name);
        }

        for config in &mut container.configs {
            let stored = by_id_or_name::<Config>(view, &config.config_id, &config.config_name)?;
            total_bytes += stored.spec.as_ref().map_or(0, |spec| spec.data.len());
            set_reference(stored, &mut config.config_id, &mut config.config_name);
        }
    }

    if total_bytes > limits::MAX_TASK_FILE_BYTES {
        return Err(ApiError::Invalid(format!(
            "service {}: its secrets and configs total {total_bytes} bytes; the limit is {}",
            spec.name(),
            limits::MAX_TASK_FILE_BYTES
        )));
    }
    Ok(spec)
}

/// Rejects a resolved spec if the data of a secret cannot be the value of its variable.
pub fn check_variables(
    client: Option<&ApiClient>,
    view: &View,
    spec: &ServiceSpec,
) -> Result<(), ApiError> {
    let Some(container) = spec.container() else { return Ok(()) };

    // The errors below describe the data of a secret, so first check that the client may use it.
    for (reference, _) in env_secret::references(container) {
        if let Some(secret) = view.get::<Secret>(reference.secret_id()) {
            let stack = swarm_api::stack::namespace(spec.annotations.as_ref());
            check_secret_use(client, view, stack, secret, PermissionKind::Secret)?;
        }
    }

    env_secret::resolve(container, |reference: &SecretReference| {
        let secret = view.get::<Secret>(reference.secret_id())?;
        Some(secret.spec.as_ref()?.data.as_slice())
    })
    .map_err(|error| ApiError::Invalid(format!("service {}: {error}", spec.name())))?;
    Ok(())
}

/// Fills in the ID and name of a reference to `stored`.
///
/// A reference that already has both keeps its name. When the data of `key` is updated, the old
/// version is renamed to `key.old`, and following that rename would needlessly replace the tasks.
fn set_reference<T: Stored>(stored: &T, id: &mut String, name: &mut String) {
    if id.is_empty() || name.is_empty() {
        stored.name().clone_into(name);
    }
    *id = stored.id().into();
}

/// Restores the values and credentials that were redacted when the caller read the spec. The stored
/// service is looked up by name, which is safe because services cannot be renamed.
fn restore_redacted(view: &View, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let stored = view.by_name::<Service>(spec.name()).and_then(|service| service.spec.as_ref());
    if let Some(task) = &mut spec.task {
        let stored = stored.and_then(|spec| spec.task.as_ref()?.log_driver.as_ref());
        swarm_spec::log_driver::credentials::restore(&mut task.log_driver, stored)
            .map_err(|error| ApiError::Invalid(error.to_string()))?;
    }

    values::restore(spec, stored)
        .map_err(|error| ApiError::Invalid(format!("service {}: {error}", spec.name())))?;
    swarm_spec::route::restore_redacted(spec, stored)
        .map_err(|error| ApiError::Invalid(format!("service {}: {error}", spec.name())))?;
    volume_credentials::restore_redacted(spec, stored)
        .map_err(|error| ApiError::Invalid(format!("service {}: {error}", spec.name())))
}

/// Resolves a secret or config by ID if specified, otherwise by name.
fn by_id_or_name<'a, T: SecretOrConfig>(
    view: &'a View,
    id: &str,
    name: &str,
) -> Result<&'a T, ApiError> {
    let noun = T::NOUN;
    let has_id_and_name = !id.is_empty() && !name.is_empty();

    // As in SwarmKit, a missing object makes the spec invalid. `NotFound` would tell the client
    // that the service does not exist.
    let stored = match view.resolve::<T>(if id.is_empty() { name } else { id }) {
        Ok(stored) => stored,
        // The spec was read before the object was removed, or is an earlier revision.
        Err(ResolveError::NotFound { .. }) if has_id_and_name => {
            let mut message = format!("{noun} not found: {name} ({id}) was removed");
            if view.resolve::<T>(name).is_ok() {
                message.push_str(&format!(
                    ", and a new one has the same name: use 'service update --{noun}-add {name}' \
                     to add it to the service"
                ));
            }
            return Err(ApiError::Invalid(message));
        }
        Err(ResolveError::NotFound { reference, .. }) => {
            return Err(ApiError::Invalid(format!("{noun} not found: {reference}")));
        }
        Err(error) => return Err(error.into()),
    };

    // The name must match too, although an update of the data may have renamed the object since.
    if has_id_and_name && stored.name() != name && stored.version_of() != name {
        return Err(ApiError::Invalid(format!("{noun} not found: {name}")));
    }
    Ok(stored)
}

fn resolve_networks(view: &View, spec: &mut ServiceSpec) -> Result<(), ApiError> {
    let has_ingress_port = spec.ports().iter().any(PortConfig::is_ingress);
    if has_ingress_port && !view.all::<Network>().any(Network::is_ingress) {
        let message = "ports cannot be published in ingress mode: no ingress network is present";
        return Err(ApiError::Conflict(message.into()));
    }

    let has_host_port = spec.ports().iter().any(|port| !port.is_ingress());
    let Some(task) = &mut spec.task else { return Ok(()) };
    let mut attached: Vec<&Network> = Vec::new();
    for attachment in &mut task.networks {
        if name::is_predefined_network(&attachment.target) {
            continue;
        }

        let network = view.resolve::<Network>(attachment.network_id())?;
        if network.is_ingress() {
            return Err(ApiError::Invalid(format!(
                "Service cannot be explicitly attached to the ingress network \"{}\"",
                network.name()
            )));
        }
        attachment.target.clone_from(&network.id);

        if attached.iter().any(|other| other.id == network.id) {
            continue;
        }
        if let Some((other, subnet, other_subnet)) =
            network::find_overlap(network, attached.iter().copied())
        {
            return Err(ApiError::Conflict(format!(
                "a service cannot attach to both network {} and network {}: subnets {subnet} and \
                 {other_subnet} overlap",
                network.name(),
                other.name()
            )));
        }
        attached.push(network);
    }

    check_unique_addresses(&task.networks)?;
    task.networks = merge_duplicates(std::mem::take(&mut task.networks));

    // `attached` omits predefined networks such as `host`. If it is as long as `task.networks`, the
    // service uses none of them.
    let has_only_lan_networks = task.networks.len() == attached.len()
        && attached.iter().all(|network| network.driver().is_lan());
    if has_host_port
        && has_only_lan_networks
        && let Some(lan) = attached.first()
    {
        return Err(ApiError::Invalid(format!(
            "ports cannot be published in host mode from network {}: tasks on this network have \
             their own addresses with all ports exposed",
            lan.name()
        )));
    }
    Ok(())
}

/// Rejects a static address on a network that is listed twice, because merging the attachments
/// could discard it.
fn check_unique_addresses(attachments: &[NetworkAttachmentConfig]) -> Result<(), ApiError> {
    let repeated = attachments.iter().find(|config| {
        config.has_static_address()
            && attachments.iter().filter(|other| other.target == config.target).count() > 1
    });

    match repeated.and_then(|config| config.static_addresses().next()) {
        Some(address) => Err(ApiError::Invalid(format!(
            "the network of static address {address} is listed more than once"
        ))),
        None => Ok(()),
    }
}

/// Merges attachments to the same network, which SwarmKit accepts, because a task has one address
/// per network.
fn merge_duplicates(attachments: Vec<NetworkAttachmentConfig>) -> Vec<NetworkAttachmentConfig> {
    let mut merged: Vec<NetworkAttachmentConfig> = Vec::new();
    for mut attachment in attachments {
        match merged.iter_mut().find(|kept| kept.target == attachment.target) {
            Some(kept) => {
                attachment.aliases.retain(|alias| !kept.aliases.contains(alias));
                kept.aliases.extend(attachment.aliases);
                kept.driver_opts.extend(attachment.driver_opts);
            }
            None => merged.push(attachment),
        }
    }
    merged
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merges_attachments_to_same_network() {
        let attach = |target: &str, aliases: &str| NetworkAttachmentConfig {
            target: target.to_owned(),
            aliases: aliases.split_whitespace().map(str::to_owned).collect(),
            ..NetworkAttachmentConfig::default()
        };
        let merged = merge_duplicates(vec![attach("a", "x"), attach("b", ""), attach("a", "x y")]);
        assert_eq!(merged, [attach("a", "x y"), attach("b", "")]);
    }
}
