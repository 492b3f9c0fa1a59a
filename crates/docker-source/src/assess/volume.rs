//! Finds the current copies of a stack's local volumes.
//!
//! Docker leaves a volume of the same name on each node on which a task has run, so only a running
//! task or the admin can tell which one is current.

use std::collections::{BTreeMap, BTreeSet};

use swarm_api::MigratedVolume;
use swarm_api::container::mount::{SHARING_LABEL, Sharing};

use super::finding::Findings;
use super::service::Candidate;
use super::{Context, Draft, placement};

/// The uses of one volume name in a stack.
#[derive(Default)]
struct Usage<'a> {
    /// For the index of each service that mounts it, the nodes of its running tasks that do.
    services: BTreeMap<usize, BTreeSet<&'a str>>,
    has_running_writer: bool,
    has_idle_writer: bool,
    is_per_node: bool,
    labels: BTreeMap<String, String>,
}

impl<'a> Usage<'a> {
    fn nodes(&self) -> BTreeSet<&'a str> {
        self.services.values().flatten().copied().collect()
    }

    /// Returns whether the running tasks say nothing about the current copy. A reader on another
    /// node than the last writer has an outdated one.
    fn is_idle(&self) -> bool {
        self.nodes().is_empty() || (self.has_idle_writer && !self.has_running_writer)
    }

    /// Returns whether the replicas of a service have separate copies.
    fn has_diverged(&self, services: &[Candidate<'_>]) -> bool {
        let mut users = self.services.iter();
        users.any(|(index, nodes)| nodes.len() > 1 && !services[*index].spec.is_global())
    }
}

/// Returns the directories to copy. Marks the readers of changing volumes as writers, and pins the
/// services that would otherwise start away from their data.
pub fn locate<'a>(context: Context<'a>, draft: &mut Draft<'a>) -> Vec<MigratedVolume> {
    let mut volumes = Vec::new();
    for (name, usage) in usages(&draft.services) {
        // A running reader would miss the writes on the other side, and prevent the final copy.
        // That applies even without a writer, because a node cannot tell how a container uses a
        // volume.
        for index in usage.services.keys() {
            draft.services[*index].is_writer = true;
        }

        let Some(nodes) = select_nodes(context, draft, &name, &usage) else { continue };
        let is_per_node = usage.is_per_node || nodes.len() > 1;
        if !is_per_node {
            for index in usage.services.keys() {
                confirm_sharing(&mut draft.services[*index], &name, &mut draft.findings);
            }
        }

        for node_id in &nodes {
            let mut services = Vec::new();
            for (index, running_on) in &usage.services {
                let service = &mut draft.services[*index];
                if nodes.len() > 1 && !running_on.is_empty() && !running_on.contains(node_id) {
                    continue;
                }

                // Only a managed volume attracts the tasks that mount it.
                let has_known_node = nodes.len() == 1 || !running_on.is_empty();
                if is_per_node && has_known_node && !service.spec.is_global() {
                    let data = format!("volume {name}");
                    placement::pin(context, service, node_id, &data, &mut draft.findings);
                }
                services.push(service.source.name.clone());
            }

            let host = context.target.host(node_id);
            volumes.push(MigratedVolume {
                name: name.clone(),
                docker_node_id: (*node_id).to_owned(),
                node_id: host.map(|host| host.node_id.clone()).unwrap_or_default(),
                is_per_node,
                services,
                labels: usage.labels.clone(),
            });
        }
    }
    volumes
}

/// Labels the volume `name` as shared if several replicas of the service write to it. They already
/// share it on Docker, or the admin has chosen one copy for them. Without the label, this cluster
/// would refuse to start them.
fn confirm_sharing(service: &mut Candidate<'_>, name: &str, findings: &mut Findings) {
    if service.replicas().is_none_or(|replicas| replicas <= 1) {
        return;
    }

    let container = service.spec.task.as_mut().and_then(|task| task.container.as_mut());
    for mount in container.into_iter().flat_map(|container| &mut container.mounts) {
        if mount.source == name && !mount.read_only && Sharing::of(mount).is_none() {
            mount.volume_labels.insert(SHARING_LABEL.into(), "all".into());

            let message = format!("all of its replicas write to the volume {name}, on one node");
            let remedy = "add the label swarm.sharing=all to that volume in your Compose file";
            findings.difference(&service.object, message, remedy);
        }
    }
}

fn usages<'a>(services: &[Candidate<'a>]) -> BTreeMap<String, Usage<'a>> {
    let mut usages = BTreeMap::<String, Usage<'a>>::new();
    for (index, service) in services.iter().enumerate() {
        for volume in &service.volumes {
            let usage = usages.entry(volume.name.clone()).or_default();
            usage.services.entry(index).or_default().extend(volume.node_id);
            usage.has_running_writer |= volume.is_writable && volume.node_id.is_some();
            usage.has_idle_writer |= volume.is_writable && volume.node_id.is_none();
            usage.is_per_node |= volume.is_per_node;
            usage.labels.extend(volume.labels.clone());
        }
    }
    usages
}

/// Returns Docker's IDs of the nodes whose copies are taken, or `None` with a blocker.
fn select_nodes<'a>(
    context: Context<'a>,
    draft: &mut Draft<'a>,
    name: &str,
    usage: &Usage<'a>,
) -> Option<BTreeSet<&'a str>> {
    let object = format!("volume {name}");
    let findings = &mut draft.findings;
    let running = usage.nodes();
    let hostnames: Vec<&str> = running.iter().map(|id| context.snapshot.hostname(id)).collect();
    let hostnames = hostnames.join(", ");
    let has_diverged = usage.has_diverged(&draft.services);

    let Some(choice) = context.target.choices.volume_nodes.get(name) else {
        let message = if usage.is_idle() {
            "no running task shows which node has its current copy".to_owned()
        } else if has_diverged {
            format!("replicas use separate copies on {hostnames}")
        } else {
            return Some(running);
        };
        findings.blocker(&object, message, &format!("choose a copy with --volume {name}=NODE"));
        return None;
    };

    let node_id = resolve_node(context, choice, &object, findings)?;
    let is_consistent = running.contains(node_id) && (has_diverged || running.len() == 1);
    if !usage.is_idle() && !is_consistent {
        let message = format!("--volume selects {choice}, but running tasks use it on {hostnames}");
        findings.blocker(&object, message, "remove or correct the option");
        return None;
    }

    if running.iter().any(|other| *other != node_id) {
        let message = format!("only its copy on {choice} moves, and all replicas will share that");
        findings.difference(&object, message, "");
    }
    Some([node_id].into())
}

/// Returns the ID of the Docker node with the ID or hostname `choice`.
fn resolve_node<'a>(
    context: Context<'a>,
    choice: &str,
    object: &str,
    findings: &mut Findings,
) -> Option<&'a str> {
    let nodes = context.snapshot.nodes.iter();
    let mut matches = nodes.filter(|node| node.id == choice || node.hostname == choice);
    let problem = match (matches.next(), matches.next()) {
        (Some(node), None) => return Some(&node.id),
        (Some(_), Some(_)) => "is the hostname of several Docker nodes",
        (None, _) => "is not a Docker node",
    };

    let message = format!("--volume selects {choice}, which {problem}");
    findings.blocker(object, message, "specify an ID from 'docker node ls'");
    None
}

/// Rejects the choices for volumes that no stack copies and for unknown services, which are probably
/// misspelled.
pub fn check_choices(context: Context<'_>, drafts: &[Draft<'_>], findings: &mut Findings) {
    let services = drafts.iter().flat_map(|draft| &draft.services);
    let known: BTreeSet<&String> =
        services.flat_map(|service| &service.volumes).map(|volume| &volume.name).collect();

    for name in context.target.choices.volume_nodes.keys().filter(|name| !known.contains(name)) {
        let message = "--volume names it, but no stack has such a volume to copy";
        findings.blocker(&format!("volume {name}"), message, "remove or correct the option");
    }

    for name in &context.target.choices.discard_anonymous_volumes {
        if context.snapshot.services.iter().all(|service| service.name != *name) {
            let message = "--discard-anonymous-volumes names it, but Docker has no such service";
            findings.blocker(&format!("service {name}"), message, "remove or correct the option");
        }
    }
}
