//! Problems of applications whose tasks are running, derived from the observations of their nodes.

use swarm_api::service::deployment_failure::Unanswered;
use swarm_api::service::readiness::{self, ClosedPort, PortSource};
use swarm_api::time::UnixTime;
use swarm_api::{Service, Task, TaskState};
use swarm_problem::{Check, Kind, Object, Report, Severity};
use swarm_raft_store::View;

use super::lookups::{self, Reason};
use super::problems::{CRASH_LOOP, DEPENDENCY_WITHOUT_TASKS, UPDATE_PAUSED};
use super::remedy;

pub const PORT_CLOSED: Kind = Kind::new(
    "port-closed",
    Severity::Error,
    "After the ready timeout, a task does not listen on a routed port, or on any published port.",
);
pub(crate) const ROUTE_UNANSWERED: Kind = Kind::new(
    "route-unanswered",
    Severity::Error,
    "After the ready timeout, a task has never answered the request for a route with a status below 500.",
);
const PORT_IDLE: Kind = Kind::new(
    "port-idle",
    Severity::Note,
    "A task does not listen on a published or routed port, but it is still starting, or is reachable through another port.",
);
pub(super) const PROCESSES_OOM_KILLED: Kind = Kind::new(
    "processes-oom-killed",
    Severity::Error,
    "A process of a running task was killed for lack of memory within the last 15 minutes.",
);
const CPU_THROTTLED: Kind = Kind::new(
    "cpu-throttled",
    Severity::Warning,
    "A task has been held back by its CPU limit for most of the last 20 seconds or more.",
);
pub(super) const MOUNT_FULL: Kind =
    Kind::new("mount-full", Severity::Error, "A volume or another mount of a task is full.");
pub(super) const MOUNT_UNRESPONSIVE: Kind = Kind::new(
    "mount-unresponsive",
    Severity::Error,
    "A network or FUSE filesystem that a task mounts has not responded for ten seconds.",
);
pub(super) const PEER_ON_OTHER_NETWORK: Kind = Kind::new(
    "peer-on-other-network",
    Severity::Warning,
    "Within the last five minutes, a task has looked up a service that is on none of its networks.",
);
pub(super) const NAME_NOT_RESOLVED: Kind = Kind::new(
    "name-not-resolved",
    Severity::Warning,
    "Within the last five minutes, a task has looked up a misspelled service, or one without replicas.",
);
pub(super) const LIMIT_REACHED: Kind = Kind::new(
    "limit-reached",
    Severity::Error,
    "Within the last five minutes, a running task has reached its limit of open files or processes.",
);

/// Reports each symptom once per service, for the first task that has it.
pub struct Applications;

impl Check<View> for Applications {
    fn kinds(&self) -> &'static [Kind] {
        &[
            PORT_CLOSED,
            ROUTE_UNANSWERED,
            PORT_IDLE,
            PROCESSES_OOM_KILLED,
            CPU_THROTTLED,
            MOUNT_FULL,
            MOUNT_UNRESPONSIVE,
            PEER_ON_OTHER_NETWORK,
            NAME_NOT_RESOLVED,
            LIMIT_REACHED,
        ]
    }

    fn check(&self, view: &View, now: UnixTime, report: &mut Report) {
        for service in view.all::<Service>() {
            let mut tasks: Vec<&Task> = view
                .tasks_by_service(service.id())
                .filter(|task| task.observations().is_some())
                .filter(|task| task.should_run() && task.state() == TaskState::Running)
                .filter(|task| view.node_of(task).is_some_and(|node| !node.is_down()))
                .collect();
            tasks.sort_by_key(|task| task.slot);

            check_ports(service, &tasks, now, report);
            check_memory(service, &tasks, report);
            check_cpu(service, &tasks, report);
            check_mounts(service, &tasks, report);
            check_network_mounts(service, &tasks, report);
            check_names(view, service, &tasks, report);
            check_limits(service, &tasks, report);
        }
    }
}

fn check_ports(service: &Service, tasks: &[&Task], now: UnixTime, report: &mut Report) {
    // RabbitMQ opens its ports one by one while it boots, and an FTP server opens its data ports
    // only for a transfer. Neither is a fault.
    let overdue = tasks.iter().copied().filter(|task| {
        task.running_since.is_some_and(|time| UnixTime::from(time) + service.ready_timeout() <= now)
    });

    let (kind, task, cause, remedy) = match service.find_unanswered(overdue) {
        Some(Unanswered::Port(closed)) => {
            let mut remedy = port_remedy(&closed);
            if closed.source == PortSource::PublishedPort {
                let label = readiness::LABEL;
                remedy += &format!("; if it need not listen, set the container label {label}=none");
            }
            (PORT_CLOSED, closed.task, closed.to_string(), format!("{remedy}; {}", remedy::IF_SLOW))
        }
        Some(found @ Unanswered::Request { .. }) => {
            let remedy = format!(
                "{}; {}; to request another path, set the container label {}",
                remedy::read_log(service),
                remedy::IF_SLOW,
                readiness::PATH_LABEL
            );
            (ROUTE_UNANSWERED, found.task(), found.to_string(), remedy)
        }
        // Withheld traffic is a separate problem.
        Some(Unanswered::Unchecked(_) | Unanswered::Withheld { .. }) | None => {
            let Some(closed) = service.closed_port(tasks.iter().copied()) else { return };
            (PORT_IDLE, closed.task, closed.to_string(), port_remedy(&closed))
        }
    };
    report
        .add(&kind, Object::of(service), cause, remedy)
        .log_of(&task.id)
        .caused_by(&CRASH_LOOP, &service.id)
        .caused_by(&UPDATE_PAUSED, &service.id);
}

fn port_remedy(closed: &ClosedPort<'_>) -> String {
    // A task with a socket has started, and has the wrong address or port. One without any may not
    // have got that far.
    if remedy::has_tcp_socket(closed.task) {
        closed.remedy()
    } else {
        format!("{}, {}", remedy::UNLESS_WAITING, closed.remedy())
    }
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
        let Some(lookup) = lookups::find(view, service, task) else { continue };
        let kind = match lookup.reason {
            Reason::OtherNetwork(_) => PEER_ON_OTHER_NETWORK,
            Reason::NoReplicas(_) | Reason::Misspelled(_) => NAME_NOT_RESOLVED,
            Reason::Unknown => continue,
        };

        let cause = format!("{} {}", task.slot_name(), lookup.describe());
        let entry = report.add(&kind, Object::of(service), cause, lookup.remedy()).log_of(&task.id);
        if let Reason::NoReplicas(other) = lookup.reason {
            entry.caused_by(&DEPENDENCY_WITHOUT_TASKS, &other.id);
        }
        return;
    }
}

fn check_limits(service: &Service, tasks: &[&Task], report: &mut Report) {
    for task in tasks {
        let Some((cause, remedy)) = remedy::reached_limit(task) else { continue };
        let cause = format!("{} {cause}", task.slot_name());
        report.add(&LIMIT_REACHED, Object::of(service), cause, remedy).log_of(&task.id);
        return;
    }
}
