//! Standalone containers of all nodes. Only admins can change them, and the nodes redact their
//! details for other users.

use axum::extract::{Path, Query};
use maud::{Html, html};
use serde::Deserialize;
use swarm_api::text::natural_sort::natural_cmp;
use swarm_api::{Node, id};
use swarm_client::engine::{Engine, api_path};
use swarm_docker_types::container::{ContainerInspect, ContainerSummary, MountPoint};
use swarm_docker_types::display::container_ports;
use swarm_docker_types::time::parse;

use super::context::{ACTION_TIMEOUT, Context, Panel, READ_TIMEOUT, Target};
use super::control::{ConfirmButton, action_url, node_filter};
use super::table::{
    ACTIONS, ago_unix, container_link, empty, found, labels, link, missing, node_link, properties,
    section, table, text,
};
use crate::server::error::HttpError;
use crate::server::fragment_response;

/// Query that lists all containers except for tasks.
const STANDALONE_QUERY: [(&str, &str); 2] = [("all", "1"), ("filters", r#"{"is-task":["false"]}"#)];

const RESTART_CONSEQUENCE: &str = "The container will be stopped and started again.";
const STOP_CONSEQUENCE: &str = "The container will be stopped. Its files are retained.";
const REMOVE_CONSEQUENCE: &str = "Its files and logs will be deleted. Volumes are retained.";

/// Renders the containers of one node or of all nodes.
pub async fn list(context: Context, Query(target): Query<Target>) -> Panel {
    let request = |engine: Engine| async move { engine.list_containers(&STANDALONE_QUERY).await };
    let results = context.query_nodes(&target.node, READ_TIMEOUT, request).await?;

    let mut containers: Vec<(&Node, &ContainerSummary)> = Vec::new();
    for (node, summaries) in &results.responses {
        containers.extend(summaries.iter().map(|summary| (node, summary)));
    }
    containers.sort_by(|(_, a), (_, b)| natural_cmp(a.name(), b.name()));

    let is_admin = context.permissions.is_admin();
    let rows = containers.iter().map(|(node, container)| row(node, container, is_admin));
    let headers = ["Container", "State", "Node", "Image", "Ports", ACTIONS];
    Ok(fragment_response(html! {
        div.actions { (node_filter(&context.cluster(), &target.node)) }
        (results.failure_notice())
        @if containers.is_empty() {
            (empty("No standalone containers. To run one:", "swarmctl run -d --name cache redis"))
        } @else { (table(headers, rows)) }
    }))
}

fn row(node: &Node, container: &ContainerSummary, is_admin: bool) -> [Html; 6] {
    let ContainerSummary { id, state, .. } = container;
    let controls = Controls { node, id, name: container.name(), state };
    [
        container_link(node, container.name()),
        html! { (state_badge(state)) " " span.muted { (container.status) } },
        node_link(node),
        html! { a href=(api_path(&["image", &container.image_id], &[])) { (container.image) } },
        text(&container_ports(&container.ports)),
        html! { @if is_admin { (controls.render(None)) } },
    ]
}

fn state_badge(state: &str) -> Html {
    let class = match state {
        "running" => "success",
        "paused" | "restarting" => "warning",
        "dead" => "danger",
        _ => "muted",
    };
    html! { span.badge.(class) { (state) } }
}

/// The buttons that apply to a container in its current state.
struct Controls<'a> {
    node: &'a Node,
    id: &'a str,
    name: &'a str,
    state: &'a str,
}

impl Controls<'_> {
    /// Renders the buttons. `next` is the page to open after a removal.
    fn render(&self, next: Option<&str>) -> Html {
        let object = format!("container {} on {}", self.name, self.node.hostname());
        let remove = ConfirmButton {
            next,
            ..ConfirmButton::remove(&object, self.url("remove"), REMOVE_CONSEQUENCE)
        };

        html! {
            @if matches!(self.state, "running" | "paused" | "restarting") {
                (self.confirm_button("Restart", &object, RESTART_CONSEQUENCE).render())
                (self.confirm_button("Stop", &object, STOP_CONSEQUENCE).render())
            } @else {
                button type="button" data-post=(self.url("start"))
                    aria-label={ "Start " (object) } { "Start" }
                (remove.render())
            }
        }
    }

    fn url(&self, action: &str) -> String {
        action_url(["containers", action], self.id, &self.node.id)
    }

    /// Returns a button for an action that keeps the container.
    fn confirm_button<'a>(
        &self,
        verb: &'a str,
        object: &'a str,
        consequence: &'a str,
    ) -> ConfirmButton<'a> {
        let url = self.url(&verb.to_lowercase());
        ConfirmButton { verb, object, url, consequence, is_destructive: false, next: None }
    }
}

/// Renders a container.
pub async fn details(context: Context, Path((node_id, name)): Path<(String, String)>) -> Panel {
    let name = name.as_str();
    let request = |engine: Engine| async move { engine.inspect_container(name).await };
    let container = found(context.query_node(&node_id, READ_TIMEOUT, request).await)?;

    let cluster = context.cluster();
    let Some((node, container)) = cluster.nodes.get(&node_id).zip(container) else {
        return Ok(fragment_response(missing("container", name)));
    };

    let controls = Controls { node, id: &container.id, name, state: &container.state.status };
    Ok(fragment_response(html! {
        (overview(node, &container))
        @if context.permissions.is_admin() {
            div.actions { (controls.render(Some("/containers"))) }
        } @else {
            p.hint { "Only admins can control standalone containers and read their logs." }
        }
        (networks(&container))
        @if !container.mounts.is_empty() {
            (section("Mounts", &table(
                ["Path", "Type", "Source", "Access"],
                container.mounts.iter().map(mount_row),
            )))
        }
        (labels(Some(&container.config.labels)))
        @if !container.config.env.is_empty() {
            details {
                summary { "Environment" }
                pre.content tabindex="0" { (container.config.env.join("\n")) }
            }
        }
    }))
}

fn overview(node: &Node, container: &ContainerInspect) -> Html {
    let state = &container.state;
    let command = [std::slice::from_ref(&container.path), &container.args[..]].concat().join(" ");
    let image = api_path(&["image", &container.image], &[]);

    let mut ports = Vec::new();
    for (port, bindings) in &container.network_settings.ports {
        for binding in bindings.iter().flatten() {
            ports.push(format!("{}->{port}", binding.host_port));
        }
    }
    ports.dedup();

    html! {
        p.status-line {
            (state_badge(&state.status))
            @if let Some(health) = &state.health { " " (health.status) }
            @if state.status == "exited" { " with code " (state.exit_code) }
            @if state.oom_killed { " " span.danger { "out of memory" } }
            " " span.reason { (state.error) }
        }
        (properties([
            ("Node", node_link(node)),
            ("Image", html! { a href=(image) { (container.config.image) } }),
            ("Command", text(&command)),
            ("Ports", text(&ports.join(", "))),
            ("Started", ago_rfc3339(&state.started_at)),
            ("Stopped", if state.running { text("") } else { ago_rfc3339(&state.finished_at) }),
            ("Restarts", text(&container.restart_count.to_string())),
            ("ID", text(id::short(&container.id))),
        ]))
    }
}

fn ago_rfc3339(time: &str) -> Html {
    ago_unix(parse(time).map_or(0, |time| time.seconds))
}

fn networks(container: &ContainerInspect) -> Html {
    let networks = &container.network_settings.networks;
    let rows = networks.iter().map(|(name, endpoint)| {
        [text(name), text(&endpoint.ip_address), text(&endpoint.global_ipv6_address)]
    });
    html! {
        @if !networks.is_empty() {
            (section("Networks", &table(["Network", "Address", "IPv6 address"], rows)))
        }
    }
}

fn mount_row(mount: &MountPoint) -> [Html; 4] {
    [
        text(&mount.destination),
        text(&mount.kind),
        if mount.name.is_empty() { text(&mount.source) } else { link("volume", &mount.name) },
        text(if mount.writable { "read-write" } else { "read-only" }),
    ]
}

/// An operation on a container.
#[derive(Clone, Copy, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Action {
    Start,
    Stop,
    Restart,
    Remove,
}

/// Executes an action on the container's node.
pub async fn run_action(
    context: Context,
    Path(action): Path<Action>,
    Query(target): Query<Target>,
) -> Result<String, HttpError> {
    let id = target.name.as_str();
    let request = |engine: Engine| async move {
        match action {
            Action::Start => engine.container_action(id, "start", &[]).await.map(|()| "Started"),
            Action::Stop => engine.container_action(id, "stop", &[]).await.map(|()| "Stopped"),
            Action::Restart => {
                engine.container_action(id, "restart", &[]).await.map(|()| "Restarted")
            }
            Action::Remove => engine.remove_container(id, &[]).await.map(|()| "Removed"),
        }
    };

    let verb = context.query_node(&target.node, ACTION_TIMEOUT, request).await?;
    Ok(format!("{verb} the container"))
}
