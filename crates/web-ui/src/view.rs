//! Renders cluster state as HTML fragments that are updated independently. Rendering never blocks
//! or reads the clock: equal state yields equal HTML, so only changes need to be sent.

pub mod address;
mod canary;
mod diff;
mod events;
pub mod format;
mod map;
mod node_details;
mod nodes;
mod service_details;
pub mod services;
mod stack_details;
mod task_details;
pub mod volumes;

use maud::html;
use swarm_client::cache::{Coverage, TaskSource};

pub use self::diff::PageContent;
use crate::cluster::ClusterState;
use crate::permissions::Permissions;

/// Page with live updates.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub enum View {
    Map,
    Services,
    Nodes,
    Volumes,
    Stack(String),
    /// Identified by name, so that the page keeps working if the service is recreated.
    Service(String),
    /// Identified by ID, because hostnames are not unique.
    Node(String),
    Task(String),
    Events,
}

impl View {
    /// Parses a URL path. Returns `None` if it matches no view.
    pub fn from_path(path: &str) -> Option<Self> {
        let mut segments = path.strip_prefix('/')?.split('/');
        let view = match (segments.next()?, segments.next()) {
            ("map", None) => Self::Map,
            ("services", None) => Self::Services,
            ("nodes", None) => Self::Nodes,
            ("volumes", None) => Self::Volumes,
            ("events", None) => Self::Events,
            ("stack", Some(name)) if is_path_segment(name) => Self::Stack(name.to_owned()),
            ("service", Some(name)) => Self::Service(name.to_owned()),
            ("node", Some(id)) => Self::Node(id.to_owned()),
            ("task", Some(id)) => Self::Task(id.to_owned()),
            _ => return None,
        };

        segments.next().is_none().then_some(view)
    }

    /// Returns the URL path. Names and IDs do not require percent-encoding.
    pub fn path(&self) -> String {
        match self {
            Self::Map => "/map".to_owned(),
            Self::Services => "/services".to_owned(),
            Self::Nodes => "/nodes".to_owned(),
            Self::Volumes => "/volumes".to_owned(),
            Self::Events => "/events".to_owned(),
            Self::Stack(name) => format!("/stack/{name}"),
            Self::Service(name) => format!("/service/{name}"),
            Self::Node(id) => format!("/node/{id}"),
            Self::Task(id) => format!("/task/{id}"),
        }
    }

    /// Returns whether the content depends on the user's permissions. Other views are rendered
    /// once, as for a viewer.
    pub fn has_controls(&self) -> bool {
        !matches!(self, Self::Map | Self::Services | Self::Stack(_) | Self::Nodes | Self::Events)
    }

    /// Returns the object whose tasks the view lists.
    pub fn task_source(&self) -> Option<TaskSource> {
        match self {
            Self::Service(name) => Some(TaskSource::Service(name.clone())),
            Self::Node(id) => Some(TaskSource::Node(id.clone())),
            Self::Task(id) => Some(TaskSource::Task(id.clone())),
            _ => None,
        }
    }

    /// Renders the view for `cluster`, with the controls that `permissions` allow.
    pub fn render(&self, cluster: &ClusterState, permissions: &Permissions) -> PageContent {
        let mut content = self.render_objects(cluster, permissions);
        let note = match self.task_source().map(|source| cluster.coverage(&source)) {
            None | Some(Coverage::Complete) => return content,
            Some(Coverage::Loading) => "Loading tasks…",
            Some(Coverage::TooLarge) => "Too many tasks to display. Use swarmctl to list them.",
        };

        // The note replaces the table of tasks. On a task's page, it replaces everything.
        if matches!(self, Self::Task(_)) {
            content.fragments.clear();
        } else {
            content.fragments.retain(|fragment| fragment.id != "tasks");
        }
        content.with("tasks", html! { section.tasks #tasks { p.muted { (note) } } })
    }

    fn render_objects(&self, cluster: &ClusterState, permissions: &Permissions) -> PageContent {
        match self {
            Self::Map => map::render(cluster),
            Self::Services => services::render(cluster),
            Self::Nodes => nodes::render(cluster),
            Self::Volumes => volumes::render(cluster),
            Self::Stack(name) => stack_details::render(cluster, name),
            Self::Service(name) => service_details::render(cluster, name, permissions),
            Self::Node(id) => node_details::render(cluster, id, permissions),
            Self::Task(id) => task_details::render(cluster, id),
            Self::Events => events::render(cluster),
        }
    }

    /// Returns the page title.
    pub fn title(&self, cluster: &ClusterState) -> String {
        match self {
            Self::Map => "Map".to_owned(),
            Self::Services => "Services".to_owned(),
            Self::Nodes => "Nodes".to_owned(),
            Self::Volumes => "Volumes".to_owned(),
            Self::Events => "Events".to_owned(),
            Self::Stack(name) | Self::Service(name) => name.clone(),
            Self::Node(id) => cluster.hostname(id).to_owned(),
            Self::Task(id) => {
                cluster.tasks.get(id).map_or(id.clone(), |task| cluster.task_name(task))
            }
        }
    }
}

/// Returns whether `name` can be part of the URLs that a page requests. A page would otherwise send
/// its key to another route.
pub fn is_path_segment(name: &str) -> bool {
    name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}

#[cfg(test)]
mod tests;
