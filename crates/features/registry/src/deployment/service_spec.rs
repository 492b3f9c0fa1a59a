//! The spec of a service that runs a registry.

use std::collections::BTreeMap;
use std::time::Duration;

use swarm_access::error::ApiError;
use swarm_api::service_spec::Mode;
use swarm_api::stack::REGISTRY_LABEL;
use swarm_rpc::prelude::*;

use super::files::{self, CONTAINER_PORT};

/// Only the user of the registry process can read its secrets.
const SECRET_MODE: u32 = 0o400;

/// Returns the annotations of a service or secret that belongs to a registry.
pub fn annotations(name: &str) -> Annotations {
    let labels = BTreeMap::from([(REGISTRY_LABEL.to_owned(), "true".to_owned())]);
    Annotations { name: name.to_owned(), labels }
}

/// Returns the initial spec of the service `name`, without the fields that [`set_owned_fields`]
/// sets.
pub fn build(name: &str, options: &RegistryServiceOptions) -> Result<ServiceSpec, ApiError> {
    validate(options)?;

    let storage = options.storage.clone();
    let storage = storage.unwrap_or_else(|| Mount { source: name.to_owned(), ..Mount::default() });
    let container = ContainerSpec {
        image: options.image.clone(),
        args: vec!["serve".to_owned(), format!("{}/{}", files::DIRECTORY, files::CONFIG)],
        mounts: vec![Mount { target: files::STORAGE_PATH.to_owned(), ..storage }],
        stop_grace_period: Some(time::to_proto(Duration::from_secs(files::DRAIN_SECS))),
        ..ContainerSpec::default()
    };
    let placement = Placement {
        constraints: options.constraints.clone(),
        platforms: options.platforms.clone(),
        ..Placement::default()
    };
    let task =
        TaskSpec { container: Some(container), placement: Some(placement), ..TaskSpec::default() };

    // Registries can share their storage, so the old task serves requests until its replacement
    // runs.
    let order = UpdateOrder::StartFirst.into();
    Ok(ServiceSpec {
        annotations: Some(annotations(name)),
        task: Some(task),
        mode: Some(Mode::Replicated(ReplicatedMode { replicas: options.replicas })),
        update: Some(UpdateConfig { parallelism: 1, order, ..UpdateConfig::default() }),
        ..ServiceSpec::default()
    })
}

fn validate(options: &RegistryServiceOptions) -> Result<(), ApiError> {
    let RegistryServiceOptions { replicas, port, .. } = options;
    let message = if *replicas == 0 {
        "--replicas must be at least 1".to_owned()
    } else if *replicas > 1 && options.storage.is_none() {
        format!(
            "{replicas} replicas require shared storage: use --volume to specify a volume shared \
             by all nodes"
        )
    } else if !(1..=u32::from(u16::MAX)).contains(port) {
        format!("invalid port {port}: expected 1 to 65535")
    } else {
        return Ok(());
    };
    Err(ApiError::Invalid(message))
}

/// Sets the fields that nodes depend on: the label, the published port and the secrets. Admins may
/// change all others.
pub fn set_owned_fields(spec: &mut ServiceSpec, port: u32, secret_ids: &BTreeMap<String, String>) {
    spec.annotations.get_or_insert_default().labels.extend(annotations("").labels);

    let ports = &mut spec.endpoint.get_or_insert_default().ports;
    if !ports.iter().any(|config| config.published == port) {
        ports.push(PortConfig { target: CONTAINER_PORT, published: port, ..PortConfig::default() });
    }

    let container = spec.task.get_or_insert_default().container.get_or_insert_default();
    for (file, id) in secret_ids {
        let reference = SecretReference { secret_id: id.clone(), ..SecretReference::default() };
        match container.secrets.iter_mut().find(|secret| file_name(secret) == file) {
            Some(current) if current.secret_id == *id => {}
            Some(current) => *current = SecretReference { file: current.file.take(), ..reference },
            None => {
                let file =
                    FileTarget { name: file.clone(), mode: SECRET_MODE, ..Default::default() };
                container.secrets.push(SecretReference { file: Some(file), ..reference });
            }
        }
    }
}

/// Returns the name of the file in which a container receives the secret.
fn file_name(secret: &SecretReference) -> &str {
    secret.file.as_ref().map_or("", |file| &file.name)
}
