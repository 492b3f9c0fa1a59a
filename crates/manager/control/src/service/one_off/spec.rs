//! Derives the spec of a one-off job from its service.

use std::collections::BTreeMap;

use swarm_api::container::mount;
use swarm_api::object::Stored;
use swarm_api::service::one_off;
use swarm_api::{
    Annotations, ContainerSpec, HealthConfig, HostAccess, LogDriver, Mount, Placement,
    ReplicatedJobMode, RestartCondition, RestartPolicy, Service, ServiceSpec, Task, TaskSpec,
    TaskState, Userns, service_spec, stack,
};
use swarm_raft_store::View;
use swarm_rpc::RunOneOffRequest;
use swarm_spec::log_driver::Driver;
use swarm_spec::volume::claim;

/// Mount point of the service's image in a debugging copy.
const TARGET_DIR: &str = "/target";

/// Returns the spec of the job `name`, and a note for the user, which may be empty. `task` is the
/// selected task of `source`, which a debugging session requires.
pub(crate) fn derive(
    view: &View,
    source: &Service,
    task: Option<&Task>,
    name: &str,
    request: &RunOneOffRequest,
) -> (ServiceSpec, String) {
    let (mut template, note) = match task {
        Some(task) if !request.debug_image.is_empty() => debug(view, source, task, request),
        _ => (copy_template(source, task), String::new()),
    };

    let condition = RestartCondition::None.into();
    template.restart = Some(RestartPolicy { condition, ..RestartPolicy::default() });
    apply_command(template.container.get_or_insert_default(), source, request);

    // Viewers can read logs, but a session shows files and secrets, like `exec`.
    if request.tty || !request.debug_image.is_empty() {
        let name = Driver::None.name().to_owned();
        template.log_driver = Some(LogDriver { name, ..LogDriver::default() });
    }

    // Other labels could make a proxy or a monitor take the job for the service.
    let mut labels = BTreeMap::from([(one_off::LABEL.to_owned(), source.name().to_owned())]);
    if !stack::stack_of(source).is_empty() {
        labels.insert(stack::NAMESPACE_LABEL.into(), stack::stack_of(source).into());
    }

    // A session that joins the network of a task is subject to the policy of that task.
    let access = template.container.as_ref().and_then(|container| container.host_access.as_ref());
    let has_own_network = access.is_none_or(|access| access.network_service.is_empty());
    let network_policy = source.spec.as_ref().and_then(|spec| spec.network_policy.clone());

    let mode = ReplicatedJobMode { max_concurrent: 1, total_completions: 1 };
    let spec = ServiceSpec {
        annotations: Some(Annotations { name: name.into(), labels }),
        task: Some(template),
        mode: Some(service_spec::Mode::ReplicatedJob(mode)),
        network_policy: network_policy.filter(|_| has_own_network),
        ..ServiceSpec::default()
    };
    (spec, note)
}

/// Copies the template of the task or the service, without anything that attracts its traffic.
fn copy_template(source: &Service, task: Option<&Task>) -> TaskSpec {
    let original = task.and_then(|task| task.spec.as_deref()).or(source.task_spec());
    let mut template = original.cloned().unwrap_or_default();
    template.singleton = false;

    for network in &mut template.networks {
        network.aliases.clear();
        network.ipv4_address.clear();
        network.ipv6_address.clear();
        if let Some(interface) = &mut network.interface {
            interface.mac_address.clear();
        }
    }

    // A hostname is a DNS name too. An admin's job would even export that of an operator's service
    // to other stacks.
    template.container.get_or_insert_default().hostname.clear();

    // A template in a volume's name would otherwise expand to the job's name and slot.
    let slot = task.map_or(1, |task| task.slot);
    let mounts = &mut template.container.get_or_insert_default().mounts;
    for volume in mounts.iter_mut().filter(|mount| mount.r#type() == mount::Type::Volume) {
        if let Some(name) = claim::volume_name(source, volume, slot) {
            volume.source = name;
        }
    }

    // Bind mounts and unmanaged volumes have the task's data only on its node.
    if let Some(node_id) = task.and_then(Task::node_id) {
        template.placement.get_or_insert_default().constraints.push(format!("node.id=={node_id}"));
    }
    template
}

fn debug(
    view: &View,
    source: &Service,
    task: &Task,
    request: &RunOneOffRequest,
) -> (TaskSpec, String) {
    let name = task.slot_name();
    let is_running = task.should_run()
        && (TaskState::Starting..=TaskState::Running).contains(&task.state())
        && view.node_of(task).is_some_and(|node| node.is_ready());
    // The namespaces of a sandbox such as gVisor do not contain the task's processes.
    let can_join = task.spec.as_deref().is_none_or(|spec| spec.external_runtime().is_none());
    if is_running && can_join && !request.debug_copy {
        let note =
            format!("sharing the processes and network of {name}; its files are in /proc/1/root");
        return (join_task(source, task, &request.debug_image), note);
    }

    let mut template = copy_template(source, Some(task));
    let container = template.container.get_or_insert_default();
    let image = std::mem::replace(&mut container.image, request.debug_image.clone());
    container.mounts.push(Mount {
        r#type: mount::Type::Image.into(),
        source: image,
        target: TARGET_DIR.into(),
        read_only: true,
        ..Mount::default()
    });
    container.command.clear();
    container.dir = TARGET_DIR.into();
    // The service's user may be a name that the tools' image does not have.
    container.user.clear();
    container.groups.clear();

    let reason = if is_running { String::new() } else { format!("{name} is not running: ") };
    let note = format!(
        "{reason}using a copy with the variables, secrets, mounts and networks of {name}; its \
         image is in {TARGET_DIR}"
    );
    (template, note)
}

/// Returns the template of a container that joins the namespaces of a running task.
fn join_task(source: &Service, task: &Task, image: &str) -> TaskSpec {
    let access = HostAccess {
        pid_service: source.name().into(),
        network_service: source.name().into(),
        ..HostAccess::default()
    };
    let mut container = ContainerSpec {
        image: image.into(),
        labels: BTreeMap::from([(one_off::DEBUGGED_TASK_LABEL.to_owned(), task.id.clone())]),
        host_access: Some(access),
        ..ContainerSpec::default()
    };

    // The capability opens the processes of all users. It is withheld in the host's user namespace,
    // where the task could take it from the tools.
    let status = task.status.as_ref().and_then(|status| status.container.as_ref());
    if status.is_some_and(|status| status.userns() == Userns::Private) {
        container.cap_add.push("CAP_SYS_PTRACE".into());
    }

    let constraints = vec![format!("node.id=={}", task.node_id)];
    TaskSpec {
        container: Some(container),
        placement: Some(Placement { constraints, ..Placement::default() }),
        ..TaskSpec::default()
    }
}

/// Replaces the main process, and removes the checks and hooks that belong to the old one.
fn apply_command(container: &mut ContainerSpec, source: &Service, request: &RunOneOffRequest) {
    if !request.image.is_empty() {
        container.image.clone_from(&request.image);
    }
    container.args.clone_from(&request.args);
    if !request.entrypoint.is_empty() {
        container.command.clone_from(&request.entrypoint);
    }
    if !request.user.is_empty() {
        container.user.clone_from(&request.user);
    }
    container.env.extend(request.env.iter().cloned());
    container.tty = request.tty;
    container.open_stdin = request.stdin;

    container.healthcheck =
        Some(HealthConfig { test: vec!["NONE".into()], ..HealthConfig::default() });
    container.post_start.clear();
    container.pre_stop.clear();
    container.checks.clear();

    let kept = [stack::NAMESPACE_LABEL, one_off::DEBUGGED_TASK_LABEL];
    container.labels.retain(|key, _| kept.contains(&key.as_str()));
    container.labels.insert(one_off::LABEL.into(), source.name().into());
}

#[cfg(test)]
mod tests {
    use swarm_api::{InterfaceConfig, NetworkAttachmentConfig};

    use super::*;

    #[test]
    fn debugging_sessions_and_terminals_keep_no_log() {
        for (debug_image, tty, expected) in
            [("busybox", false, Some("none")), ("", true, Some("none")), ("", false, None)]
        {
            let request =
                RunOneOffRequest { debug_image: debug_image.into(), tty, ..Default::default() };
            let task = Task::default();
            let (spec, _) =
                derive(&View::default(), &Service::default(), Some(&task), "job", &request);

            let driver = spec.task.unwrap().log_driver.map(|driver| driver.name);
            assert_eq!(driver.as_deref(), expected);
        }
    }

    #[test]
    fn copy_has_neither_the_hostname_nor_the_mac_address_of_the_service() {
        let mac_address = "02:00:00:00:00:01".to_owned();
        let interface = Some(InterfaceConfig { mac_address, ..Default::default() });
        let task = Some(TaskSpec {
            container: Some(ContainerSpec { hostname: "db".into(), ..Default::default() }),
            networks: vec![NetworkAttachmentConfig { interface, ..Default::default() }],
            ..TaskSpec::default()
        });
        let spec = Some(ServiceSpec { task, ..ServiceSpec::default() });

        let copy = copy_template(&Service { spec, ..Service::default() }, None);
        assert_eq!(copy.networks[0].interface, Some(InterfaceConfig::default()));
        assert_eq!(copy.container.unwrap().hostname, "");
    }
}
