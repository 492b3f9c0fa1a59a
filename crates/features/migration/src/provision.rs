//! Gives this cluster what the services of a stack need: node labels, networks, configs, secrets
//! and images. Existing objects are never changed.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::try_join_all;
use swarm_access::error::{ApiError, PeerCallError, call_peer};
use swarm_api::id::{Id, random_id};
use swarm_api::object::Stored;
use swarm_api::{
    Annotations, Config, MigratedService, Network, NetworkSpec, Node, NodeAvailability, Secret,
    SecretSpec, limits,
};
use swarm_control::secret_config::{self, SecretOrConfig};
use swarm_control::{ControlContext, network};
use swarm_docker_source::{AssessedStack, SourceNode, SourceSecret};
use swarm_raft_store::{Transaction, View};
use swarm_rpc::{ImportImageRequest, PreparePlaceholderImageRequest};

use crate::docker::spec;
use crate::error::{Incomplete, StepResult};
use crate::hosts::{CALL_TIMEOUT, Host, Source};
use crate::{node, placeholder};

/// The temporary service on Docker from which secrets are read.
pub(crate) const SECRET_READER: &str = "swarmd-migration-secrets";
/// Label of a copied secret, with the ID of the original. Docker's secrets are immutable, so the same
/// ID means the same data.
pub(crate) const SOURCE_LABEL: &str = "swarm.migration.source";
/// Time for which one call waits for an import, which continues without it.
const IMPORT_POLL_TIMEOUT: Duration = Duration::from_secs(3);

/// Copies the node labels, networks and configs.
pub(crate) fn plain_objects(
    tx: &mut Transaction,
    source: &Source,
    stack: &AssessedStack,
) -> Result<(), ApiError> {
    for node in &source.snapshot.nodes {
        if let Some(host) = source.hosts.get(&node.id) {
            node_labels(tx, host.node.id(), &node.labels)?;
        }
    }

    for spec in &stack.networks {
        network(tx, spec)?;
    }

    for spec in &stack.configs {
        let config = Config { id: random_id(), spec: Some(spec.clone()), ..Config::default() };
        let Some(stored) = tx.view().by_name::<Config>(config.name()) else {
            create_file(tx, config)?;
            continue;
        };

        if stored.spec.as_ref().is_none_or(|stored| stored.data != spec.data) {
            let name = config.name();
            return Err(ApiError::Conflict(format!(
                "config {name} exists here with other data: run 'swarmctl config rm {name}'"
            )));
        }
    }
    Ok(())
}

/// Adds the `labels` that the node lacks.
fn node_labels(
    tx: &mut Transaction,
    node_id: &Id<Node>,
    labels: &BTreeMap<String, String>,
) -> Result<(), ApiError> {
    let Some(stored) = tx.view().get::<Node>(node_id) else { return Ok(()) };
    let is_complete = labels.keys().all(|key| stored.labels().is_some_and(|l| l.contains_key(key)));
    if is_complete {
        return Ok(());
    }

    let mut node = stored.clone();
    let annotations = node.spec.get_or_insert_default().annotations.get_or_insert_default();
    for (key, value) in labels {
        annotations.labels.entry(key.clone()).or_insert_with(|| value.clone());
    }
    Ok(tx.update(node)?)
}

/// Creates a network, unless one has its name.
pub(crate) fn network(tx: &mut Transaction, spec: &NetworkSpec) -> Result<(), ApiError> {
    let name = network_name(spec);
    if tx.view().by_name::<Network>(name).is_some() {
        return Ok(());
    }

    let spec = network::validate_spec(spec.clone())?;
    let new = Network { id: random_id(), spec: Some(spec), ..Network::default() };
    network::create_one(tx, new).map_err(|error| error.at(&format!("network {name}")))
}

pub(crate) fn network_name(spec: &NetworkSpec) -> &str {
    name_of(spec.annotations.as_ref())
}

pub(crate) fn secret_name(secret: &SourceSecret) -> &str {
    name_of(secret.spec.annotations.as_ref())
}

fn name_of(annotations: Option<&Annotations>) -> &str {
    annotations.map_or("", |annotations| &annotations.name)
}

fn create_file<T: SecretOrConfig>(tx: &mut Transaction, file: T) -> Result<(), ApiError> {
    secret_config::validate(&file)?;
    secret_config::create_one(tx, file)
}

/// Returns the secrets of `stack` that have to be copied. Fails if a copy is outdated.
pub(crate) fn missing_secrets<'s>(
    view: &View,
    stack: &'s AssessedStack,
) -> Result<Vec<&'s SourceSecret>, ApiError> {
    let mut missing = Vec::new();
    for secret in &stack.secrets {
        let name = secret_name(secret);
        let Some(stored) = view.by_name::<Secret>(name) else {
            missing.push(secret);
            continue;
        };

        let source_id = stored.labels().and_then(|labels| labels.get(SOURCE_LABEL));
        if source_id.is_some_and(|id| *id != secret.docker_id) {
            return Err(ApiError::Conflict(format!(
                "secret {name} was replaced on Docker after it was copied: run 'swarmctl secret rm \
                 {name}'"
            )));
        }
    }
    Ok(missing)
}

/// Stores the copy of a secret.
pub(crate) fn secret(
    tx: &mut Transaction,
    secret: &SourceSecret,
    data: Vec<u8>,
) -> Result<(), ApiError> {
    let mut spec = SecretSpec { data, ..secret.spec.clone() };
    let labels = &mut spec.annotations.get_or_insert_default().labels;
    labels.insert(SOURCE_LABEL.to_owned(), secret.docker_id.clone());

    create_file(tx, Secret { id: random_id(), spec: Some(spec), ..Secret::default() })
}

/// Copies the secrets that this cluster lacks.
pub(crate) async fn secrets(
    context: &ControlContext,
    source: &Source,
    stack: &AssessedStack,
) -> StepResult {
    let mut missing = missing_secrets(&context.store.view(), stack)?;
    if missing.is_empty() {
        return source.remove_service(SECRET_READER).await;
    }

    let (docker_node_id, host) = secret_reader_host(source, missing[0])?;
    missing.retain(|secret| may_read(source, host, secret));
    prepare_placeholder_image(host).await?;

    let references: Vec<(&str, &str)> =
        missing.iter().map(|secret| (secret.docker_id.as_str(), secret_name(secret))).collect();
    let reader = spec::secret_reader(SECRET_READER, &references, docker_node_id);
    source.ensure_helper(SECRET_READER, reader).await?;

    let mut tasks = source.running_tasks(SECRET_READER);
    let Some(task) = tasks.find(|task| task.node_id == docker_node_id) else {
        return Err(source.waiting_for_start(SECRET_READER));
    };

    // All are read before any is stored, because a shorter list would restart the reader.
    let dockerd = host.dockerd();
    let mut contents = Vec::new();
    for secret in &missing {
        let command = placeholder::print_command(&format!("/run/secrets/{}", secret.docker_id));
        let command: Vec<&str> = command.iter().map(String::as_str).collect();
        contents.push(
            dockerd.exec_output(&task.container_id, &command, limits::SECRET_SIZE_LIMIT).await?,
        );
    }
    for (missing, data) in missing.into_iter().zip(contents) {
        context.write(|tx| secret(tx, missing, data.clone())).await?;
    }

    Err(Incomplete::Waiting("copying secrets".into()))
}

/// Selects an active node of Docker that may read `secret`, preferably a manager.
fn secret_reader_host<'s>(
    source: &'s Source,
    secret: &SourceSecret,
) -> StepResult<(&'s str, &'s Host)> {
    let mut candidates = Vec::new();
    for (docker_node_id, host) in &source.hosts {
        let is_active = source.snapshot.node(docker_node_id).is_some_and(is_active);
        if is_active && may_read(source, host, secret) {
            candidates.push((docker_node_id.as_str(), host));
        }
    }

    candidates.into_iter().min_by_key(|(_, host)| !host.is_manager()).ok_or_else(|| {
        Incomplete::Rejected(format!(
            "no host may read secret {}: make a manager of this cluster an active node of Docker",
            secret_name(secret)
        ))
    })
}

/// Returns whether `host` has the secret anyway: as a manager, or for a task that it runs.
fn may_read(source: &Source, host: &Host, secret: &SourceSecret) -> bool {
    if host.is_manager() {
        return true;
    }

    for service in source.snapshot.services.iter().filter(|s| s.name != SECRET_READER) {
        let references = service.spec["TaskTemplate"]["ContainerSpec"]["Secrets"].as_array();
        let is_user = references.into_iter().flatten().any(|r| r["SecretID"] == *secret.docker_id);
        let mut tasks = source.running_tasks(&service.name);
        if is_user && tasks.any(|task| task.node_id == host.docker.docker_node_id) {
            return true;
        }
    }
    false
}

/// Returns whether Docker schedules tasks on `node`.
pub(crate) fn is_active(node: &SourceNode) -> bool {
    node.is_ready && node.availability == NodeAvailability::Active
}

/// Ensures that all hosts have the image of placeholders.
pub(crate) async fn placeholder_image(source: &Source) -> StepResult {
    try_join_all(source.hosts.values().map(prepare_placeholder_image)).await.map(drop)
}

async fn prepare_placeholder_image(host: &Host) -> StepResult {
    let mut client = host.client();
    let call = client.prepare_placeholder_image(PreparePlaceholderImageRequest {});
    let result = call_peer(CALL_TIMEOUT, call).await;
    result.map(drop).map_err(|error| Incomplete::from_node(host.name(), &error))
}

/// Makes the image of a service available, and records its reference in the service's spec.
pub(crate) async fn image(source: &Source, service: &mut MigratedService) -> StepResult {
    let mut holders = Vec::new();
    for task in source.running_tasks(&service.name) {
        if let Some(host) = source.hosts.get(&task.node_id) {
            holders.push((host, task.container_id.as_str()));
        }
    }
    // A worker could substitute another image, so a manager's is preferred.
    holders.sort_by_key(|(host, _)| !host.is_manager());

    let task = service.spec.as_mut().and_then(|spec| spec.task.as_mut());
    let Some(container) = task.and_then(|task| task.container.as_mut()) else { return Ok(()) };

    let Some((host, container_id)) = holders.first() else {
        if !service.has_image {
            container.image = resolve_unused(source, &container.image).await?;
            service.has_image = true;
        }
        return Ok(());
    };
    if !service.has_image {
        container.image = resolve(source, host, &container.image, container_id).await?;
        service.has_image = true;
    }

    // The other nodes get it now rather than during the downtime. Their tasks report any error. A
    // worker without a task may not fetch from its peers, but its Docker usually has the same image.
    for (host, container_id) in &holders {
        let result = import(host, &container.image, container_id).await;
        if let Err(waiting @ Incomplete::Waiting(_)) = result {
            return Err(waiting);
        }
    }
    Ok(())
}

/// Returns the reference here of the image of a service without tasks. It stays the same if no host
/// can supply the image, which the nodes then pull when it is needed.
async fn resolve_unused(source: &Source, reference: &str) -> StepResult<String> {
    let mut hosts: Vec<&Host> = source.hosts.values().collect();
    hosts.sort_by_key(|host| !host.is_manager());

    for host in hosts {
        match resolve(source, host, reference, "").await {
            Err(Incomplete::Rejected(_)) => {}
            result => return result,
        }
    }
    Ok(reference.to_owned())
}

/// Returns the reference here of the image that `container_id` on `holder` runs.
async fn resolve(
    source: &Source,
    holder: &Host,
    reference: &str,
    container_id: &str,
) -> StepResult<String> {
    // A worker is asked only if no manager can get the image with that digest.
    let (name, digest) = reference.split_once('@').unwrap_or((reference, ""));
    let manager = source.hosts.values().find(|host| host.is_manager());
    if let Some(manager) = manager.filter(|_| !digest.is_empty() && !holder.is_manager()) {
        match import(manager, reference, "").await {
            Err(Incomplete::Rejected(_)) => {}
            result => return result,
        }
    }

    // Only the digest is taken from the answer, so that it cannot point to another repository.
    let imported = import(holder, reference, container_id).await?;
    let hex = imported.rsplit_once("@sha256:").map(|(_, hex)| hex).unwrap_or_default();
    if hex.len() != 64 || !hex.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        let message = format!("node {} has returned no digest for image {name}", holder.name());
        return Err(Incomplete::Rejected(message));
    }

    let name = if name.starts_with("sha256:") { node::UNNAMED_REPOSITORY } else { name };
    Ok(format!("{name}@sha256:{hex}"))
}

async fn import(host: &Host, reference: &str, container_id: &str) -> StepResult<String> {
    let request =
        ImportImageRequest { reference: reference.into(), container_id: container_id.into() };
    let mut client = host.client();

    match call_peer(IMPORT_POLL_TIMEOUT, client.import_image(request)).await {
        Ok(response) => Ok(response.reference),
        Err(PeerCallError::Timeout(_)) => {
            let name = reference.split('@').next().unwrap_or_default();
            Err(Incomplete::Waiting(format!("copying image {name} on node {}", host.name())))
        }
        Err(error) => Err(Incomplete::from_node(host.name(), &error)),
    }
}
