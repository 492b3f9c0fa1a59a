//! Converts a problem to its identity, which is the same on every leader, and to its message.
//!
//! Receivers are outside the cluster, so a message never quotes commands, files or their output,
//! which can hold a password.

use aws_lc_rs::digest::{SHA256, digest};
use swarm_api::id::Id;
use swarm_api::object::Stored;
use swarm_api::text::sanitize::truncate_middle;
use swarm_api::{EventType, Incident, Node, Notification, REDACTED, Service, Task, TaskState};
use swarm_problem::{Problem, Severity};
use swarm_raft_store::View;

/// Maximum length in bytes of the cause that a resolution repeats.
const MAX_REPEATED_LEN: usize = 300;
/// The failures that every run of a schedule repeats, until the cause is resolved.
const REPEATING_CODES: [&str; 3] = ["job-failed", "earlier-job-run-failed", "backup-failed"];

/// A problem with its keys.
pub(crate) struct Finding<'a> {
    pub problem: &'a Problem,
    /// See [`Incident`].
    pub key: u64,
    pub object_key: u64,
    /// Like `key`, but differs for each occurrence.
    pub fingerprint: u64,
}

/// Returns the group of a problem. A node cannot claim one, because it may report any code.
pub(crate) fn group(problem: &Problem) -> Option<EventType> {
    EventType::group_of(&problem.code).filter(|_| problem.node_id.is_empty())
}

impl<'a> Finding<'a> {
    pub fn new(problem: &'a Problem) -> Self {
        let name = group(problem).map_or(problem.code.as_str(), |group| group.name());
        let object = match (problem.object_id(), problem.part.as_str()) {
            ("", _) => format!("{}/{}", problem.node_id, problem.subject()),
            (id, "") => id.to_owned(),
            (id, part) => format!("{id}/{part}"),
        };

        Self {
            problem,
            key: hash(&format!("{name}/{object}")),
            object_key: hash(&object),
            // Targets have stored these since version 0.1.
            fingerprint: hash(&format!("{name}/{object}/{}", problem.occurrence)),
        }
    }

    /// Returns whether it may be over already, and therefore has no end to report.
    pub fn is_event(&self) -> bool {
        self.problem.severity() == Severity::Event
    }

    /// Returns whether it records something that has happened, which waiting cannot undo.
    pub fn is_occurrence(&self) -> bool {
        self.is_event() || !self.problem.occurrence.is_empty()
    }

    /// Returns whether it is news to a target that has been notified of `incident`.
    pub fn differs_from(&self, incident: &Incident) -> bool {
        let Problem { code, occurrence, .. } = self.problem;
        !occurrence.is_empty()
            && !incident.occurrence.is_empty()
            && *occurrence != incident.occurrence
            && !REPEATING_CODES.contains(&code.as_str())
    }

    /// Returns the message about its start, without an ID and a time.
    pub fn notification(&self, view: &View) -> Notification {
        let problem = self.problem;
        let object = problem.object.clone().unwrap_or_default();
        let node = view.get::<Node>(Id::new(&problem.node_id));
        let (message, remedy) = public_text(problem, view.get::<Task>(Id::new(&problem.task_id)));

        Notification {
            event: group(problem).unwrap_or(EventType::Problem).into(),
            code: problem.code.clone(),
            kind: object.kind,
            name: object.name,
            stack: object.stack,
            node: node.map(Node::trusted_name).unwrap_or_default().to_owned(),
            message,
            remedy,
            ..Notification::default()
        }
    }

    /// Returns the record that a target keeps until the end of the problem.
    pub fn incident(&self, view: &View) -> Incident {
        let mut start = self.notification(view);
        truncate_middle(&mut start.message, MAX_REPEATED_LEN);
        let resolution = Notification {
            event: EventType::Resolved.into(),
            message: format!("resolved (was: {})", start.message),
            remedy: String::new(),
            ..start
        };

        Incident {
            key: self.key,
            object_key: self.object_key,
            occurrence: self.problem.occurrence.clone(),
            node_id: self.problem.node_id.clone(),
            resolution: Some(resolution),
        }
    }
}

/// Returns the cause and the remedy, without any text that a task has produced or was given.
fn public_text(problem: &Problem, task: Option<&Task>) -> (String, String) {
    let Some(redacted) = &problem.redacted_cause else {
        return (problem.cause.clone(), problem.remedy.clone());
    };

    let mut cause = redacted.trim_end_matches(&format!(": {REDACTED}")).to_owned();
    let container = task.and_then(|task| task.status.as_ref()?.container.as_ref());
    if task.is_some_and(|task| task.state() == TaskState::Rejected) {
        cause += ": its node could not start the task";
    } else if let Some(container) = container.filter(|container| container.exit_code != 0) {
        cause += &format!(": the last task exited with code {}", container.exit_code);
    }

    // The remedy quotes a name that the task has looked up, which can be a part of a mistyped URL.
    let observations = task.and_then(Task::observations);
    if observations.is_some_and(|seen| !seen.unknown_names.is_empty()) {
        return (cause, "run 'swarmctl doctor' for the details and the remedy".to_owned());
    }
    if problem.remedy.contains("swarmctl doctor") {
        return (cause, problem.remedy.clone());
    }
    (cause, format!("{}; 'swarmctl doctor' has the details", problem.remedy))
}

/// Returns the message about the end of an incident. A removed service or node was not repaired.
pub(crate) fn resolution(view: &View, incident: Incident) -> Option<Notification> {
    let mut resolution = incident.resolution?;
    let name = resolution.name.as_str();
    let is_removed = match resolution.kind.as_str() {
        Service::NOUN => view.by_name::<Service>(name).is_none(),
        Node::NOUN => view.all::<Node>().all(|node| node.trusted_name() != name),
        _ => false,
    };

    if is_removed && incident.node_id.is_empty() {
        resolution.message += ", because it was removed";
    }
    Some(resolution)
}

fn hash(text: &str) -> u64 {
    let digest = digest(&SHA256, text.as_bytes());
    digest.as_ref().first_chunk().copied().map_or(0, u64::from_be_bytes)
}
