//! Helpers for inspecting a service's tasks and their processes.

use std::collections::BTreeSet;

use crate::cluster::Cluster;
use crate::wait::eventually;

/// A row of `service ps` output.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRow {
    /// Task name, in the form `service.slot`.
    pub name: String,
    /// Hostname of the assigned node, or empty if the task is unassigned.
    pub node: String,
    /// Desired state.
    pub desired_state: String,
    /// First word of the current state.
    pub current_state: String,
    /// Error message, without surrounding quotes.
    pub error: String,
}

impl Cluster {
    /// Creates a service in detached mode and returns its ID. The tasks exit immediately when
    /// stopped.
    pub fn create_service(&self, node: &str, args: &[&str]) -> String {
        let flags = ["service", "create", "-d", "-q", "--stop-signal", "KILL"];
        self.ctl(node, &[&flags, args].concat()).ok()
    }

    /// Returns all tasks of a service, as listed by `service ps --no-trunc`.
    pub fn tasks(&self, node: &str, service: &str) -> Vec<TaskRow> {
        let format = "{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}";
        let args = ["service", "ps", "--no-trunc", "--format", format, service];
        let output = self.ctl(node, &args).stdout;
        output.lines().filter_map(parse_row).collect()
    }

    /// Waits for a task of the service to report an error containing `text`, and returns the task.
    pub fn wait_task_error(&self, node: &str, service: &str, text: &str) -> TaskRow {
        eventually(&format!("a task of {service} reports {text:?}"), || {
            let tasks = self.tasks(node, service);
            let task = tasks.iter().find(|t| t.error.contains(text)).cloned();
            task.ok_or_else(|| format!("{tasks:#?}"))
        })
    }

    /// Waits for a task of the service to reach `state`, and returns the task.
    pub fn wait_task_state(&self, node: &str, service: &str, state: &str) -> TaskRow {
        eventually(&format!("a task of {service} is {state}"), || {
            let tasks = self.tasks(node, service);
            let task = tasks.iter().find(|t| t.current_state == state).cloned();
            task.ok_or_else(|| format!("{tasks:#?}"))
        })
    }

    /// Returns the sorted hostnames of a service's running tasks, one entry per task.
    pub fn task_hosts(&self, node: &str, service: &str) -> Vec<String> {
        let mut hosts: Vec<String> =
            self.running_tasks(node, service).into_iter().map(|(_, host)| host).collect();
        hosts.sort();
        hosts
    }

    /// Returns the PID of the main process of every container in the cluster.
    pub fn container_pids(&self) -> BTreeSet<u32> {
        let mut pids = BTreeSet::new();
        for shim in self.shim_pids() {
            let path = format!("/proc/{shim}/task/{shim}/children");
            let children = std::fs::read_to_string(path).unwrap_or_default();
            pids.extend(children.split(' ').filter_map(|pid| pid.parse::<u32>().ok()));
        }
        pids
    }
}

/// Strips the surrounding quotes from an error message.
fn unquote(error: &str) -> &str {
    error.strip_prefix('"').and_then(|e| e.strip_suffix('"')).unwrap_or(error)
}

fn parse_row(line: &str) -> Option<TaskRow> {
    let fields: Vec<&str> = line.splitn(5, '|').collect();
    let [name, node, desired_state, state, error] = fields[..] else { return None };
    Some(TaskRow {
        // As in Docker, the earlier tasks of a slot are indented with ` \_ `.
        name: name.trim_start_matches([' ', '\\', '_']).to_owned(),
        node: node.to_owned(),
        desired_state: desired_state.to_owned(),
        current_state: state.split(' ').next().unwrap_or_default().to_owned(),
        error: unquote(error).to_owned(),
    })
}
