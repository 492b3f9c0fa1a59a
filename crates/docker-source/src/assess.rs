//! Decides what each stack of a Docker Swarm needs in order to move, and whether it can.
//!
//! The assessment is pure. Nothing is dropped silently: whatever does not move as it is becomes a
//! finding. Checks that need this cluster's state, such as free ports and disk space, are the
//! caller's.

mod cluster;
mod files;
mod finding;
mod mounts;
mod network;
mod placement;
mod service;
#[cfg(test)]
mod tests;
mod volume;

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::{ConfigSpec, MigratedService, MigratedVolume, NetworkSpec, SecretSpec};
use swarm_rpc::{MigrationChoices, MigrationFinding, MigrationPlan, StackPlan};

use self::finding::{Findings, has_blocker};
use self::network::Networks;
use self::service::Candidate;
use crate::snapshot::{Snapshot, SourceService};
use crate::{compose, label};

/// The cluster to which the stacks move.
#[derive(Debug, Clone, Default)]
pub struct Target {
    pub choices: MigrationChoices,
    /// The nodes that share a host with a Docker node, by Docker's node ID. `None` if there is no
    /// cluster yet.
    pub hosts: Option<BTreeMap<String, TargetHost>>,
    /// Names of the cluster's secrets.
    pub existing_secrets: BTreeSet<String>,
}

/// A node of this cluster. The path of its API socket is not needed, because the agent redirects
/// each mount of `/var/run/docker.sock` to it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct TargetHost {
    pub node_id: String,
    pub hostname: String,
}

impl Target {
    fn host(&self, docker_node_id: &str) -> Option<&TargetHost> {
        self.hosts.as_ref()?.get(docker_node_id)
    }

    /// Returns whether there is a cluster, and it has no node on the host of a Docker node.
    fn lacks_host(&self, docker_node_id: &str) -> bool {
        self.hosts.is_some() && self.host(docker_node_id).is_none()
    }
}

/// The result of [`assess`].
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Assessment {
    pub docker_cluster_id: String,
    /// In the order in which they should move.
    pub stacks: Vec<AssessedStack>,
    /// Applies to all stacks.
    pub findings: Vec<MigrationFinding>,
    pub shared_networks: Vec<SharedNetwork>,
}

/// A stack, converted to the objects of this cluster. They are incomplete if it is blocked.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct AssessedStack {
    /// Without `compose_file`. `volume_bytes` is unset if the stack has volumes.
    pub plan: StackPlan,
    /// Without `docker_spec_digest` and `has_image`.
    pub services: Vec<MigratedService>,
    pub volumes: Vec<MigratedVolume>,
    /// The networks that its services use, including shared ones, but not `host` and `bridge`.
    pub networks: Vec<NetworkSpec>,
    /// Includes those in [`Target::existing_secrets`].
    pub secrets: Vec<SourceSecret>,
    pub configs: Vec<ConfigSpec>,
}

/// A secret that a stack uses.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SourceSecret {
    pub docker_id: String,
    /// Without data.
    pub spec: SecretSpec,
}

/// An overlay network that several stacks use, or to which standalone containers can attach.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct SharedNetwork {
    pub docker_id: String,
    pub spec: NetworkSpec,
    /// Sorted names of the stacks that use it.
    pub stacks: Vec<String>,
}

impl Assessment {
    /// Returns whether a finding blocks every stack.
    pub fn is_blocked(&self) -> bool {
        has_blocker(&self.findings)
    }

    /// Returns the part of the assessment that an admin sees.
    pub fn to_plan(&self) -> MigrationPlan {
        MigrationPlan {
            docker_cluster_id: self.docker_cluster_id.clone(),
            stacks: self.stacks.iter().map(AssessedStack::to_plan).collect(),
            findings: self.findings.clone(),
        }
    }
}

impl AssessedStack {
    /// Returns the plan with its Compose file, which is too slow to export for every assessment.
    pub fn to_plan(&self) -> StackPlan {
        let compose_file = compose::export(&self.plan.name, &self.services, &self.networks);
        StackPlan { compose_file, ..self.plan.clone() }
    }

    /// Returns whether one of the stack's findings blocks it. See also [`Assessment::is_blocked`].
    pub fn is_blocked(&self) -> bool {
        has_blocker(&self.plan.findings)
    }
}

/// The inputs of an assessment.
#[derive(Clone, Copy)]
struct Context<'a> {
    snapshot: &'a Snapshot,
    target: &'a Target,
}

/// Docker's services, by the name of their stack.
type Stacks<'a> = BTreeMap<&'a str, Vec<&'a SourceService>>;

/// A stack whose assessment is in progress.
struct Draft<'a> {
    name: &'a str,
    /// The services that move and could be converted.
    services: Vec<Candidate<'a>>,
    findings: Findings,
}

/// Assesses the stacks of `snapshot`. Omits those with a service that a migration has changed, and
/// those that consist only of finished jobs.
pub fn assess(snapshot: &Snapshot, target: &Target) -> Assessment {
    let context = Context { snapshot, target };
    let stacks = group_by_stack(snapshot);
    let networks = Networks::new(snapshot, &stacks);
    let mut findings = cluster::findings(context);

    let mut drafts = Vec::new();
    for (name, services) in &stacks {
        if services.iter().any(|service| service.label(label::STATE).is_some()) {
            findings.difference(&format!("stack {name}"), "has already moved, or is moving", "");
            continue;
        }

        let draft = convert_stack(context, &networks, name, services);
        if draft.services.is_empty() && !draft.findings.has_blocker() {
            findings.extend(draft.findings);
        } else {
            drafts.push(draft);
        }
    }

    mounts::check_sharing(&mut drafts);
    volume::check_choices(context, &drafts, &mut findings);

    let mut assessed: Vec<AssessedStack> =
        drafts.into_iter().map(|draft| complete(context, &networks, draft)).collect();
    assessed.sort_by_key(move_order);
    Assessment {
        docker_cluster_id: snapshot.cluster_id.clone(),
        stacks: assessed,
        findings: findings.into_vec(),
        shared_networks: networks.into_shared(),
    }
}

fn group_by_stack(snapshot: &Snapshot) -> Stacks<'_> {
    let mut stacks = Stacks::new();
    for service in &snapshot.services {
        if !matches!(service.label(label::ROLE), Some(label::ROLE_GATEWAY | label::ROLE_SECRETS)) {
            stacks.entry(service.stack()).or_default().push(service);
        }
    }

    for services in stacks.values_mut() {
        services.sort_by_key(|service| &service.name);
    }
    stacks
}

fn convert_stack<'a>(
    context: Context<'a>,
    networks: &Networks<'_>,
    name: &'a str,
    sources: &[&'a SourceService],
) -> Draft<'a> {
    let mut findings = Findings::default();
    let mut services = Vec::new();
    for source in sources {
        let Some(mut service) = service::convert(context, source, &mut findings) else { continue };
        networks.rewrite_attachments(&mut service, &mut findings);
        placement::rewrite_constraints(context, &mut service, &mut findings);
        mounts::assess(context, &mut service, &mut findings);
        service::validate(&service, &mut findings);
        services.push(service);
    }
    Draft { name, services, findings }
}

fn complete<'a>(
    context: Context<'a>,
    networks: &Networks<'_>,
    mut draft: Draft<'a>,
) -> AssessedStack {
    let volumes = volume::locate(context, &mut draft);
    placement::check_nodes(context, &mut draft, &volumes);
    let secrets = files::secrets(context, &mut draft);
    let configs = files::configs(context, &mut draft);
    let network_specs = networks.specs(&mut draft);

    let linked_stacks = networks.linked_stacks(&draft);
    let services: Vec<MigratedService> =
        draft.services.into_iter().map(Candidate::into_migrated).collect();
    let writers = services.iter().filter(|service| service.is_writer);
    let volume_name = |volume: &MigratedVolume| {
        format!("{}@{}", volume.name, context.snapshot.hostname(&volume.docker_node_id))
    };

    let plan = StackPlan {
        name: draft.name.to_owned(),
        services: services.iter().map(|service| service.name.clone()).collect(),
        networks: network_specs.iter().map(|spec| name_of(&spec.annotations)).collect(),
        secrets: secrets.iter().map(|secret| name_of(&secret.spec.annotations)).collect(),
        configs: configs.iter().map(|spec| name_of(&spec.annotations)).collect(),
        volumes: volumes.iter().map(volume_name).collect(),
        findings: draft.findings.into_vec(),
        stopped_services: writers.map(|service| service.name.clone()).collect(),
        volume_bytes: volumes.is_empty().then_some(0),
        linked_stacks,
        compose_file: String::new(),
    };
    AssessedStack { plan, services, volumes, networks: network_specs, secrets, configs }
}

fn name_of(annotations: &Option<swarm_api::Annotations>) -> String {
    annotations.as_ref().map(|annotations| annotations.name.clone()).unwrap_or_default()
}

/// Stacks without downtime move first. A proxy that watches the Docker socket sees only one
/// cluster, so it moves last.
fn move_order(stack: &AssessedStack) -> (bool, bool) {
    let containers = stack.services.iter().filter_map(|service| service.spec.as_ref()?.container());
    let mut mounts = containers.flat_map(|container| &container.mounts);
    (
        mounts.any(swarm_api::container::docker_socket::is_socket_mount),
        !stack.plan.stopped_services.is_empty(),
    )
}
