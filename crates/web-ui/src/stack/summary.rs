//! The status line and the objects of one stack.

use maud::{Html, html};
use swarm_api::{Service, StackRevision};
use swarm_rpc::GetStackResponse;

use super::{Section, clone, copy_progress, git, latest_revision, removal};
use crate::cluster::stack_health::{Health, StackHealth};
use crate::cluster::{ClusterState, stack_name};
use crate::permissions::Permissions;
use crate::view::address;

/// Renders the health of a stack.
pub fn health_badge(health: Health) -> Html {
    let (class, label) = match health {
        Health::Empty => ("muted", "no services"),
        Health::Idle => ("muted", "idle"),
        Health::Healthy => ("success", "healthy"),
        Health::Converging => ("info", "converging"),
        Health::Degraded => ("danger", "degraded"),
    };
    html! { span.badge.(class) { (label) } }
}

/// Renders the result of the latest revision if it has failed. The stack may still be healthy,
/// because it was rolled back.
pub fn failure_badge(latest: Option<&StackRevision>) -> Html {
    html! {
        @if let Some(revision) = latest.filter(|revision| revision.result().is_failure()) {
            " " span.badge.danger { "deployment " (revision.result().as_str()) }
        }
    }
}

/// Renders the status and the actions that appear next to the title on every tab.
pub fn status(
    cluster: &ClusterState,
    name: &str,
    stack: &GetStackResponse,
    permissions: &Permissions,
) -> Html {
    let services = cluster.services.values().filter(|service| stack_name(service) == name);
    let services: Vec<&Service> = services.collect();
    let health = StackHealth::new(cluster, &services);
    let revision = latest_revision(stack);

    html! {
        p {
            @if stack.is_removed {
                span.badge.muted { "removed" }
            } @else {
                (health_badge(health.health)) (failure_badge(stack.revisions.last()))
            }
            @if let Some(follow) = &stack.follow { " " (git::badges(follow, stack.drifted)) }
            @if let Some(state) = &stack.clone_state { " " (clone::badge(state)) }
            @if stack.modified && !stack.drifted && !stack.is_removed {
                " " span.badge.warning { "modified" }
            }
            @if revision > 0 { " " span.muted { "revision " (revision) } }
        }
        (address::links(cluster, &services))
        @if permissions.may_change(name) {
            div.actions {
                a.button href=(Section::Edit.url(name, 0)) { "Edit" }
                @if !stack.is_removed { a.button href=(Section::Clone.url(name, 0)) { "Clone…" } }
                (removal::button(name, stack))
            }
        }
        (copy_progress::render(cluster.volumes.values(), name))
    }
}

/// Renders the networks, secrets and configs of a stack.
pub fn objects(stack: &GetStackResponse) -> Html {
    let kinds = [
        ("Networks", "/network/", &stack.networks),
        ("Secrets", "/secret/", &stack.secrets),
        ("Configs", "/config/", &stack.configs),
    ];
    html! {
        dl.properties { @for (label, path, names) in kinds {
            div {
                dt { (label) }
                @if names.is_empty() { dd.muted { "none" } }
                @for name in names { dd { a href={ (path) (name) } { (name) } } }
            }
        } }
    }
}
