//! Ports that receive traffic although a running task does not listen on them, with their remedies.

use std::fmt;

use super::{ContainerPort, LABEL};
use crate::{ListeningSockets, Service, Task};

/// The setting that names a port of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortSource {
    Route,
    PublishedPort,
    /// The container label [`LABEL`].
    Label,
}

/// A port on which a running task does not listen.
#[derive(Debug)]
pub struct ClosedPort<'a> {
    pub task: &'a Task,
    pub port: ContainerPort,
    pub source: PortSource,
    pub(crate) sockets: &'a ListeningSockets,
}

impl ClosedPort<'_> {
    /// Returns an instruction that opens the port.
    pub fn remedy(&self) -> String {
        let port = self.port;
        if self.sockets.is_loopback_only(port) {
            return format!("make the application listen on 0.0.0.0:{port} instead of localhost");
        }

        let setting = match self.source {
            PortSource::Route => "route",
            PortSource::PublishedPort => "published port",
            PortSource::Label => "label",
        };
        format!("correct the {setting}, or make the application listen on 0.0.0.0:{port}")
    }
}

impl fmt::Display for ClosedPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let port = self.port;
        let name = self.task.slot_name();
        let actual = self.sockets.describe();
        let expected = match self.source {
            PortSource::Route => format!("port {port} for its route"),
            PortSource::PublishedPort => format!("its published port {port}"),
            PortSource::Label => format!("port {port} for its label {LABEL}"),
        };
        write!(f, "{name} does not listen on {expected}: it listens on {actual}")
    }
}

impl Service {
    /// Returns a warning about a port that a successful deployment does not use. A service with
    /// [`LABEL`] has stated which ports matter.
    pub fn port_warning(&self, tasks: &[&Task]) -> Option<String> {
        if self.ready_ports().is_some() {
            return None;
        }

        let closed = self.closed_port(tasks.iter().copied())?;
        Some(format!("{closed}; unless it is still starting, {}", closed.remedy()))
    }

    /// Returns a public port that one of `tasks` is known to reject, from the lowest such slot.
    pub fn closed_port<'a>(
        &self,
        tasks: impl IntoIterator<Item = &'a Task>,
    ) -> Option<ClosedPort<'a>> {
        let ports = self.public_ports();
        if ports.is_empty() {
            return None;
        }

        // A closed port breaks a route, so an unused published port must not hide that.
        let routed = self.routed_ports();
        let mut found: Option<(&Task, ContainerPort, &ListeningSockets)> = None;
        for task in tasks {
            let is_lower = found.is_none_or(|(other, ..)| task.slot < other.slot);
            // The ports belong to the current spec, which an old task need not serve.
            if self.is_serving(task)
                && is_lower
                && let Some(sockets) = task.listening()
                && let Some(port) = routed.iter().chain(&ports).find(|port| sockets.rejects(**port))
                // Without public ports, its node reports only a part of its sockets.
                && !task.public_ports().is_empty()
            {
                found = Some((task, *port, sockets));
            }
        }

        let (task, port, sockets) = found?;
        let source =
            if routed.contains(&port) { PortSource::Route } else { PortSource::PublishedPort };
        Some(ClosedPort { task, port, source, sockets })
    }
}
