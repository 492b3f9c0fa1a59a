//! The tasks of a service, and their processes on this machine.

use std::collections::BTreeSet;

use crate::cluster::Cluster;
use crate::wait::eventually;

/// A task as `service ps` shows it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskRow {
    /// Its name, `service.slot`.
    pub name: String,
    /// The hostname of its node; empty if it has none.
    pub node: String,
    /// The desired state.
    pub desired: String,
    /// The first word of the current state.
    pub state: String,
    /// The error, without quotes.
    pub error: String,
}

impl Cluster {
    /// Creates a service without waiting for its tasks, which end at once when they are stopped. Returns its id.
    pub fn create(&self, node: &str, args: &[&str]) -> String {
        let flags = ["service", "create", "-d", "-q", "--stop-signal", "KILL"];
        self.ctl(node, &[&flags, args].concat()).ok()
    }

    /// All tasks of a service, as `service ps --no-trunc` lists them.
    pub fn tasks(&self, node: &str, service: &str) -> Vec<TaskRow> {
        let format = "{{.Name}}|{{.Node}}|{{.DesiredState}}|{{.CurrentState}}|{{.Error}}";
        let args = ["service", "ps", "--no-trunc", "--format", format, service];
        let output = self.ctl(node, &args).stdout;
        output.lines().filter_map(parse_row).collect()
    }

    /// Waits until a task of the service has an error that contains `text`. Returns that task.
    pub fn wait_error(&self, node: &str, service: &str, text: &str) -> TaskRow {
        eventually(&format!("a task of {service} says {text:?}"), || {
            let tasks = self.tasks(node, service);
            let task = tasks.iter().find(|t| t.error.contains(text)).cloned();
            task.ok_or_else(|| format!("{tasks:#?}"))
        })
    }

    /// Waits until a task of the service is in `state`. Returns that task.
    pub fn wait_state(&self, node: &str, service: &str, state: &str) -> TaskRow {
        eventually(&format!("a task of {service} is {state}"), || {
            let tasks = self.tasks(node, service);
            let task = tasks.iter().find(|t| t.state == state).cloned();
            task.ok_or_else(|| format!("{tasks:#?}"))
        })
    }

    /// The nodes of the running tasks of a service, sorted. A node is listed once for each task.
    pub fn task_hosts(&self, node: &str, service: &str) -> Vec<String> {
        let mut hosts: Vec<String> =
            self.running(node, service).into_iter().map(|(_, host)| host).collect();
        hosts.sort();
        hosts
    }

    /// Process ids of the first processes of all containers of this cluster.
    pub fn container_pids(&self) -> BTreeSet<u32> {
        let children = |shim: u32| {
            let path = format!("/proc/{shim}/task/{shim}/children");
            std::fs::read_to_string(path).unwrap_or_default()
        };
        let lists: Vec<String> = self.shims().into_iter().map(children).collect();
        lists.iter().flat_map(|list| list.split(' ')).filter_map(|pid| pid.parse().ok()).collect()
    }
}

/// Removes the quotes around an error.
fn unquote(error: &str) -> &str {
    error.strip_prefix('"').and_then(|e| e.strip_suffix('"')).unwrap_or(error)
}

fn parse_row(line: &str) -> Option<TaskRow> {
    let mut fields = line.splitn(5, '|').map(str::to_owned);
    let mut next = || fields.next();
    let (name, node, desired, state, error) = (next()?, next()?, next()?, next()?, next()?);
    Some(TaskRow {
        name: name.trim_start_matches([' ', '\\', '_']).to_owned(),
        node,
        desired,
        state: state.split(' ').next().unwrap_or_default().to_owned(),
        error: unquote(&error).to_owned(),
    })
}
