//! Classifies the mounts of a service: which make it a writer, and which volumes are copied.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use swarm_api::container::docker_socket;
use swarm_api::container::mount::{Type, is_local_driver};
use swarm_api::{Mount, TaskState};
use swarm_template::{Context as TemplateContext, Expander};

use super::finding::Findings;
use super::service::Candidate;
use super::{Context, Draft, placement};

/// Docker's default data directory.
const DOCKER_ROOT: &str = "/var/lib/docker";
/// Maximum number of slots without a running task whose volumes are listed.
const MAX_IDLE_SLOTS: u64 = 1000;

/// A mount of a volume that is copied, by one task or slot.
#[derive(PartialEq)]
pub struct VolumeUse<'a> {
    /// Templates are expanded.
    pub name: String,
    /// Docker's ID of the node. `None` if no task runs.
    pub node_id: Option<&'a str>,
    pub is_writable: bool,
    /// Whether the service gets a separate volume on each node.
    pub is_per_node: bool,
    pub labels: BTreeMap<String, String>,
}

/// Sets `is_writer` and `volumes`, and pins the service to the node of its bind mounts.
pub fn assess<'a>(context: Context<'a>, service: &mut Candidate<'a>, findings: &mut Findings) {
    for mount in service.mounts().to_vec() {
        if docker_socket::is_socket_mount(&mount) {
            let message =
                "its Docker socket serves this cluster, and shows none of Docker's objects";
            findings.difference(&service.object, message, "");
            if mount.read_only {
                let message =
                    "its read-only mount of the Docker socket allows only reading the API";
                let remedy = "if it must change anything, set x-docker-socket to full afterwards";
                findings.difference(&service.object, message, remedy);
            }
            continue;
        }
        if !matches!(mount.r#type(), Type::Volume | Type::Bind) {
            continue;
        }

        service.is_writer |= !mount.read_only;
        if depends_on_ids(service, &mount) {
            let message = format!(
                "the mount at {} has a template whose value, such as an ID, can differ here",
                mount.target
            );
            let remedy = "use the service's name, the slot of a replica, or the hostname instead";
            findings.blocker(&service.object, message, remedy);
        } else if mount.r#type() == Type::Bind {
            assess_bind(context, service, &mount, findings);
        } else if is_copied(&mount) {
            add_volume_uses(context, service, &mount, findings);
        } else {
            report_uncopied_volume(service, &mount, findings);
        }
    }
}

fn is_copied(mount: &Mount) -> bool {
    mount.r#type() == Type::Volume
        && !mount.source.is_empty()
        && is_local_driver(&mount.volume_driver)
        && mount.volume_driver_opts.is_empty()
}

fn report_uncopied_volume(service: &Candidate<'_>, mount: &Mount, findings: &mut Findings) {
    let object = format!("volume {}", mount.source);
    if mount.source.is_empty() {
        let message = format!("the anonymous volume at {} starts empty", mount.target);
        findings.difference(&service.object, message, "");
    } else if is_local_driver(&mount.volume_driver) {
        findings.difference(&object, "is not copied, but mounted with the same options", "");
    } else {
        let message = format!("is not copied, but mounted with plugin {}", mount.volume_driver);
        findings.difference(&object, message, "install the plugin in this cluster before the move");
    }
}

fn assess_bind(
    context: Context<'_>,
    service: &mut Candidate<'_>,
    mount: &Mount,
    findings: &mut Findings,
) {
    if Path::new(&mount.source).starts_with(DOCKER_ROOT) {
        let message = format!("{} has none of this cluster's containers or volumes", mount.source);
        findings.difference(&service.object, message, "");
    }
    if mount.read_only || service.spec.is_global() {
        return;
    }

    let data = format!("bind mount {}", mount.source);
    let nodes: BTreeSet<&str> = service.running_tasks().map(|task| task.node_id.as_str()).collect();
    match nodes.first() {
        Some(node_id) if nodes.len() == 1 && service.replicas() == Some(1) => {
            placement::pin(context, service, node_id, &data, findings);
        }
        _ => {
            let message = format!("its tasks can start on other nodes, but its {data} stays");
            let remedy = "add a constraint, unless the path has the same data on all nodes";
            findings.difference(&service.object, message, remedy);
        }
    }
}

fn add_volume_uses<'a>(
    context: Context<'a>,
    service: &mut Candidate<'a>,
    mount: &Mount,
    findings: &mut Findings,
) {
    let name_in = |slot, hostname: &str| expand(service, &mount.source, slot, hostname, "");
    let depends_on_host = name_in(1, "a") != name_in(1, "b");
    let new_use = |name, node_id| VolumeUse {
        name,
        node_id,
        is_writable: !mount.read_only,
        is_per_node: depends_on_host || service.spec.is_global(),
        labels: mount.volume_labels.clone(),
    };

    let mut uses = Vec::new();
    for task in service.running_tasks() {
        let name = name_in(task.slot, context.snapshot.hostname(&task.node_id));
        let host = context.target.host(&task.node_id);
        if host.is_some_and(|host| name_in(task.slot, &host.hostname) != name) {
            let message = "its name depends on the hostname, which differs in this cluster";
            findings.blocker(&format!("volume {name}"), message, "use the same hostnames");
        }

        // Scaling down leaves gaps between Docker's slots, whereas a new service has none.
        let replicas = service.replicas().unwrap_or(u64::MAX);
        if task.slot > replicas && name_in(1, "") != name_in(2, "") {
            let message =
                format!("belongs to slot {}, but the slots here end at {replicas}", task.slot);
            let remedy = format!("scale {} to {} replicas on Docker", service.object, task.slot);
            findings.blocker(&format!("volume {name}"), message, &remedy);
        }
        uses.push(new_use(name, Some(task.node_id.as_str())));
    }

    if depends_on_host && uses.is_empty() {
        let message = format!("no task runs, so the volume at {} is unknown", mount.target);
        findings.blocker(&service.object, message, "start the service on Docker");
    } else if !depends_on_host {
        for slot in 1..=service.replicas().unwrap_or(1).clamp(1, MAX_IDLE_SLOTS) {
            let name = name_in(slot, "");
            if uses.iter().all(|other| other.name != name) {
                uses.push(new_use(name, None));
            }
        }
    }

    if service.spec.is_global() {
        check_global_tasks(context, service, findings);
    }
    service.volumes.extend(uses);
}

/// Blocks a global service whose volume on some node would be left out.
fn check_global_tasks(context: Context<'_>, service: &Candidate<'_>, findings: &mut Findings) {
    for task in service.tasks.iter().filter(|task| task.desired_state <= TaskState::Running) {
        if service.running_tasks().all(|running| running.node_id != task.node_id) {
            let hostname = context.snapshot.hostname(&task.node_id);
            let message = format!("its task on {hostname} is not running, but can have a volume");
            findings.blocker(&service.object, message, "wait until the task runs, or repair it");
        }
    }
}

fn depends_on_ids(service: &Candidate<'_>, mount: &Mount) -> bool {
    let mut templates = mount.volume_driver_opts.values().chain([&mount.source]);
    templates.any(|text| expand(service, text, 1, "", "a") != expand(service, text, 1, "", "b"))
}

/// Expands a template, with `id` for the values that differ between the clusters. An invalid
/// template, which Docker would have rejected, is returned as it is.
fn expand(service: &Candidate<'_>, template: &str, slot: u64, hostname: &str, id: &str) -> String {
    if !template.contains("{{") {
        return template.to_owned();
    }

    let annotations = service.spec.annotations.clone().unwrap_or_default();
    let task_slot = if service.spec.is_global() { id.to_owned() } else { slot.to_string() };
    let context = TemplateContext {
        service_id: id.to_owned(),
        task_id: id.to_owned(),
        task_name: format!("{}.{task_slot}.{id}", annotations.name),
        task_slot,
        service_name: annotations.name,
        service_labels: annotations.labels,
        node_id: id.to_owned(),
        node_hostname: hostname.to_owned(),
        os: "linux".to_owned(),
        // A snapshot does not have it, so a mount that uses it must be reported too.
        architecture: id.to_owned(),
    };
    Expander::new(&context).expand_value(template).unwrap_or_else(|_| template.to_owned())
}

/// Storage that several stacks can use.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Storage {
    CopiedVolume(String),
    OtherVolume(String),
    WritableBind(String),
}

/// Reports the storage that several stacks use, because they move at different times.
pub fn check_sharing(drafts: &mut [Draft<'_>]) {
    let mut users = BTreeMap::<Storage, BTreeSet<usize>>::new();
    for (index, draft) in drafts.iter().enumerate() {
        for storage in draft.services.iter().flat_map(storage_of) {
            users.entry(storage).or_default().insert(index);
        }
    }

    for (storage, indexes) in users.into_iter().filter(|(_, indexes)| indexes.len() > 1) {
        let names: Vec<&str> = indexes.iter().map(|index| drafts[*index].name).collect();
        let message = format!("is used by stacks {}, which move separately", names.join(", "));
        for index in indexes {
            let findings = &mut drafts[index].findings;
            match &storage {
                Storage::CopiedVolume(name) => {
                    let remedy = "put the services that use it into one stack";
                    findings.blocker(&format!("volume {name}"), &message, remedy);
                }
                Storage::OtherVolume(name) => {
                    findings.difference(&format!("volume {name}"), &message, "");
                }
                Storage::WritableBind(path) => {
                    findings.difference(&format!("bind mount {path}"), &message, "");
                }
            }
        }
    }
}

fn storage_of(service: &Candidate<'_>) -> Vec<Storage> {
    let copied = service.volumes.iter().map(|volume| Storage::CopiedVolume(volume.name.clone()));
    let mut storage: Vec<Storage> = copied.collect();
    for mount in service.mounts() {
        let source = expand(service, &mount.source, 1, "", "");
        match mount.r#type() {
            Type::Volume if !source.is_empty() && !is_copied(mount) => {
                storage.push(Storage::OtherVolume(source));
            }
            Type::Bind if !mount.read_only && !docker_socket::is_socket_mount(mount) => {
                storage.push(Storage::WritableBind(source));
            }
            _ => {}
        }
    }
    storage
}
