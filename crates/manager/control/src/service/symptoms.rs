//! Problems of applications whose tasks are running, derived from the observations of their nodes.

use swarm_api::object::Stored;
use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, TaskState};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::problems::CRASH_LOOP;
use super::remedy;

pub const PORT_CLOSED: Kind = Kind::new(
    "port-closed",
    Severity::Error,
    "A running task does not listen on a port that its service publishes or routes to.",
);
const PROCESSES_OOM_KILLED: Kind = Kind::new(
    "processes-oom-killed",
    Severity::Error,
    "A process of a running task was killed for lack of memory within the last 15 minutes.",
);
const CPU_THROTTLED: Kind = Kind::new(
    "cpu-throttled",
    Severity::Warning,
    "A task has been held back by its CPU limit for most of the last 20 seconds or more.",
);
const MOUNT_FULL: Kind =
    Kind::new("mount-full", Severity::Error, "A volume or another mount of a task is full.");
const MOUNT_UNRESPONSIVE: Kind = Kind::new(
    "mount-unresponsive",
    Severity::Error,
    "A network filesystem that a task mounts has not responded for ten seconds.",
);
const PEER_ON_OTHER_NETWORK: Kind = Kind::new(
    "peer-on-other-network",
    Severity::Warning,
    "Within the last five minutes, a task has looked up a service that is on none of its networks.",
);

/// Reports each symptom once per service, for the first task that has it.
pub struct Applications;

impl Check<View> for Applications {
    fn kinds(&self) -> &'static [Kind] {
        &[
            PORT_CLOSED,
            PROCESSES_OOM_KILLED,
            CPU_THROTTLED,
            MOUNT_FULL,
            MOUNT_UNRESPONSIVE,
            PEER_ON_OTHER_NETWORK,
        ]
    }

    fn check(&self, view: &View, _now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            let mut tasks: Vec<&Task> = view
                .tasks_by_service(service.id())
                .filter(|task| task.observations().is_some())
                .filter(|task| task.should_run() && task.state() == TaskState::Running)
                .filter(|task| view.node_of(task).is_some_and(|node| !node.is_down()))
                .collect();
            tasks.sort_by_key(|task| task.slot);

            check_ports(service, &tasks, report);
            check_memory(service, &tasks, report);
            check_cpu(service, &tasks, report);
            check_mounts(service, &tasks, report);
            check_network_mounts(service, &tasks, report);
            check_names(view, service, &tasks, report);
        }
    }
}

fn check_ports(service: &Service, tasks: &[&Task], report: &mut Report) {
    let Some(closed) = service.closed_port(tasks.iter().copied()) else { return };
    report
        .add(&PORT_CLOSED, Object::of(service), closed.to_string(), closed.remedy())
        .log_of(&closed.task.id)
        .caused_by(&CRASH_LOOP, &service.id);
}

fn check_memory(service: &Service, tasks: &[&Task], report: &mut Report) {
    let kills = |task: &Task| task.observations().map_or(0, |observed| observed.oom_kills);
    let Some(task) = tasks.iter().find(|task| kills(task) > 0) else { return };

    let cause = format!(
        "{} keeps running, but is out of memory: the OOM killer has killed {} of its processes",
        task.slot_name(),
        kills(task)
    );
    report
        .add(&PROCESSES_OOM_KILLED, Object::of(service), cause, remedy::for_memory(task))
        .log_of(&task.id);
}

fn check_cpu(service: &Service, tasks: &[&Task], report: &mut Report) {
    // A job is expected to use all the time that it gets.
    let is_throttled = |task: &Task| task.observations().is_some_and(|seen| seen.cpu_throttled);
    let Some(task) = tasks.iter().find(|task| !service.is_job() && is_throttled(task)) else {
        return;
    };

    let cause = format!("{} is throttled by its CPU limit most of the time", task.slot_name());
    let remedy = "raise the CPU limit, or add replicas";
    report.add(&CPU_THROTTLED, Object::of(service), cause, remedy);
}

fn check_mounts(service: &Service, tasks: &[&Task], report: &mut Report) {
    for task in tasks {
        let Some(path) = task.observations().and_then(|seen| seen.full_mounts.first()) else {
            continue;
        };

        let mut mounts = task.container().into_iter().flat_map(|container| &container.mounts);
        let source = match mounts.find(|mount| mount.target == *path) {
            Some(mount) if !mount.source.is_empty() => format!(" ({})", mount.source),
            _ => String::new(),
        };
        let cause = format!("the mount {path}{source} of {} is full", task.slot_name());
        report
            .add(&MOUNT_FULL, Object::of(service), cause, "free space in it, or enlarge it")
            .log_of(&task.id)
            .redacted(format!("a mount of {} is full", task.slot_name()));
        return;
    }
}

fn check_network_mounts(service: &Service, tasks: &[&Task], report: &mut Report) {
    for task in tasks {
        let path = task.observations().map_or("", |seen| &seen.unresponsive_mount);
        if path.is_empty() {
            continue;
        }

        let cause = format!("the mount {path} of {} does not respond", task.slot_name());
        let remedy = "check its file server, and the network between the server and the node";
        report
            .add(&MOUNT_UNRESPONSIVE, Object::of(service), cause, remedy)
            .redacted(format!("a mount of {} does not respond", task.slot_name()));
        return;
    }
}

fn check_names(view: &View, service: &Service, tasks: &[&Task], report: &mut Report) {
    for task in tasks {
        let Some((host, other)) = remedy::unreachable_peer(view, service, task) else { continue };

        let cause = format!(
            "{} cannot resolve {host}, because it shares no network with {}",
            task.slot_name(),
            other.name()
        );
        report
            .add(&PEER_ON_OTHER_NETWORK, Object::of(service), cause, "attach both to one network")
            .log_of(&task.id)
            .caused_by(&CRASH_LOOP, &service.id);
        return;
    }
}
