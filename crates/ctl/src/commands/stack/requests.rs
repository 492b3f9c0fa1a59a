//! Builds the requests of a deployment. The managers first simulate all requests in order on a copy of the cluster
//! state, so that an invalid stack is rejected before anything changes.

use std::collections::BTreeSet;

use swarm_api::object::Stored;
use swarm_api::{
    Config, ConfigSpec, CreateConfigRequest, CreateNetworkRequest, CreateSecretRequest,
    CreateServiceRequest, RemoveServiceRequest, Secret, SecretSpec, Service, ServiceSpec,
    UpdateConfigRequest, UpdateSecretRequest, UpdateServiceRequest,
};
use swarm_compose::{StackConfig, StackNetwork, StackSecret};

use super::plan::{self, ExistingObjects, Plan};
use crate::dry_run::{self, Change};

/// Maximum size of secret and config data in one dry run, in bytes. Managers accept requests of up to 8 MiB, including labels.
const MAX_BATCH_BYTES: usize = 4 << 20;
/// Placeholder data for secrets and configs when only the name is relevant.
const PLACEHOLDER_DATA: &[u8] = b"-";

pub fn remove_service(service: &Service) -> RemoveServiceRequest {
    RemoveServiceRequest { service: service.id.clone() }
}

pub fn create_network(new: &StackNetwork) -> CreateNetworkRequest {
    CreateNetworkRequest { spec: Some(new.spec.clone()) }
}

pub fn create_secret(new: &StackSecret) -> CreateSecretRequest {
    CreateSecretRequest { spec: Some(new.spec.clone()) }
}

/// Builds the request that updates a secret's labels. It includes the data, which the manager compares with the stored data.
pub fn update_secret(secret: &StackSecret, existing: &Secret) -> UpdateSecretRequest {
    UpdateSecretRequest {
        secret_id: existing.id.clone(),
        version: existing.meta().and_then(|m| m.version),
        spec: Some(secret.spec.clone()),
    }
}

pub fn create_config(new: &StackConfig) -> CreateConfigRequest {
    CreateConfigRequest { spec: Some(new.spec.clone()) }
}

/// Builds the request that updates a config's labels.
pub fn update_config(config: &StackConfig, existing: &Config) -> UpdateConfigRequest {
    UpdateConfigRequest {
        config_id: existing.id.clone(),
        version: existing.meta().and_then(|m| m.version),
        spec: Some(config.spec.clone()),
    }
}

pub fn create_service(spec: ServiceSpec) -> CreateServiceRequest {
    CreateServiceRequest { spec: Some(spec), registry_auth: None }
}

/// Builds an unconditional service update. The Compose files take precedence over concurrent changes.
pub fn update_service(stored: &Service, spec: ServiceSpec) -> UpdateServiceRequest {
    UpdateServiceRequest {
        service_id: stored.id.clone(),
        spec: Some(spec),
        ..UpdateServiceRequest::default()
    }
}

/// Returns the create requests for new secrets and configs, in batches that each fit in one request.
pub fn data_batches(plan: &Plan<'_>) -> Vec<Change> {
    let secrets = plan
        .new_secrets
        .iter()
        .map(|s| (s.spec.data.len(), Change::CreateSecret(create_secret(s))));
    let configs = plan
        .new_configs
        .iter()
        .map(|c| (c.spec.data.len(), Change::CreateConfig(create_config(c))));
    let mut batches: Vec<(usize, Vec<Change>)> = Vec::new();
    for (size, change) in secrets.chain(configs) {
        match batches.last_mut() {
            Some((batch_size, batch)) if *batch_size + size <= MAX_BATCH_BYTES => {
                *batch_size += size;
                batch.push(change);
            }
            _ => batches.push((size, vec![change])),
        }
    }
    batches.into_iter().map(|(_, batch)| dry_run::batch(batch)).collect()
}

/// Returns all changes as one batch, skipping the `unchanged` services. Secret and config data is omitted because it may
/// exceed the request size limit: new data is validated separately, and existing data does not change.
pub fn full_batch(
    plan: &Plan<'_>,
    specs: &[ServiceSpec],
    existing: &ExistingObjects,
    unchanged: &BTreeSet<String>,
) -> Change {
    let services = specs.iter().cloned().filter_map(|mut spec| {
        match plan::merge_existing(&mut spec, existing) {
            Some(stored) if unchanged.contains(&stored.id) => None,
            Some(stored) => Some(Change::UpdateService(update_service(stored, spec))),
            None => Some(Change::CreateService(create_service(spec))),
        }
    });
    let removals = plan.services_to_remove.iter().map(|s| Change::RemoveService(remove_service(s)));
    let secret_updates =
        plan.secrets_to_update.iter().map(|(s, stored)| (secret_with_data(s, b""), stored));
    let config_updates =
        plan.configs_to_update.iter().map(|(c, stored)| (config_with_data(c, b""), stored));
    let secrets = plan.new_secrets.iter().map(|s| secret_with_data(s, PLACEHOLDER_DATA));
    let configs = plan.new_configs.iter().map(|c| config_with_data(c, PLACEHOLDER_DATA));
    let changes = removals
        .chain(
            secret_updates
                .map(|(secret, stored)| Change::UpdateSecret(update_secret(&secret, stored))),
        )
        .chain(plan.new_networks.iter().map(|n| Change::CreateNetwork(create_network(n))))
        .chain(secrets.map(|s| Change::CreateSecret(create_secret(&s))))
        .chain(configs.map(|c| Change::CreateConfig(create_config(&c))))
        .chain(config_updates.map(|(c, stored)| Change::UpdateConfig(update_config(&c, stored))));
    dry_run::batch(changes.chain(services))
}

fn secret_with_data(secret: &StackSecret, data: &[u8]) -> StackSecret {
    let spec = SecretSpec { data: data.to_vec(), ..secret.spec.clone() };
    let (key, name) = (secret.key.clone(), secret.name.clone());
    StackSecret { key, name, external: secret.external, spec }
}

fn config_with_data(config: &StackConfig, data: &[u8]) -> StackConfig {
    let spec = ConfigSpec { data: data.to_vec(), ..config.spec.clone() };
    let (key, name) = (config.key.clone(), config.name.clone());
    StackConfig { key, name, external: config.external, spec }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config_with_size(bytes: usize) -> StackConfig {
        let spec = ConfigSpec { data: vec![b'x'; bytes], ..ConfigSpec::default() };
        StackConfig { key: "c".into(), name: "s_c".into(), external: false, spec }
    }

    /// Returns the total data size of a request in bytes.
    fn data_size(change: &Change) -> usize {
        match change {
            Change::Batch(all) => {
                all.changes.iter().flat_map(|part| &part.change).map(data_size).sum()
            }
            Change::CreateConfig(CreateConfigRequest { spec: Some(spec), .. }) => spec.data.len(),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn batches_fit_request_size_limit() {
        let configs: Vec<_> = [900 << 10; 20].map(config_with_size).into();
        let plan = Plan { new_configs: configs.iter().collect(), ..Plan::default() };
        let sizes: Vec<usize> = data_batches(&plan).iter().map(data_size).collect();
        assert_eq!(sizes.iter().sum::<usize>(), 20 * (900 << 10), "all data should be validated");
        assert!(sizes.iter().all(|bytes| *bytes <= MAX_BATCH_BYTES), "{sizes:?}");
        assert_eq!(
            data_size(&full_batch(&plan, &[], &ExistingObjects::default(), &BTreeSet::new())),
            20 * PLACEHOLDER_DATA.len()
        );
        assert!(data_batches(&Plan::default()).is_empty());
    }
}
