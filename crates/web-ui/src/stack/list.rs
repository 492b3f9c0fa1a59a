//! Stack list.

use std::collections::HashMap;

use maud::{Markup, html};
use swarm_api::Service;
use swarm_api::gitops::short_commit;
use swarm_client::{CallError, Client, call};
use swarm_rpc::{ListStacksRequest, StackSummary};

use super::summary::{failure_badge, health_badge};
use super::{REFRESH_SECONDS, git, migration};
use crate::cache::ClusterCache;
use crate::cluster::ClusterState;
use crate::cluster::stack_health::StackHealth;
use crate::permissions::Permissions;

/// Renders the page, which loads [`panel`].
pub fn page(permissions: &Permissions) -> Markup {
    html! {
        div.page-header {
            h1 { "Stacks" }
            @if permissions.may_operate() {
                div.actions {
                    a.button.primary href="/stacks/deploy" { "Deploy a stack" }
                    a.button href="/stacks/follow" { "Follow a repository" }
                }
            }
        }
        div data-load="/panel/stacks" data-interval=(REFRESH_SECONDS) {}
        @if permissions.is_admin() {
            div data-load="/panel/migration" data-interval=(migration::REFRESH_SECONDS) {}
        }
    }
}

/// Renders the table of stacks.
pub async fn panel(
    client: &Client,
    cache: &ClusterCache,
    permissions: &Permissions,
) -> Result<Markup, CallError> {
    let stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
    let _subscriber = cache.subscribe_when_ready().await;
    Ok(if stacks.is_empty() { empty(permissions) } else { table(&cache.read(), &stacks) })
}

fn empty(permissions: &Permissions) -> Markup {
    html! {
        div.empty {
            h2 { "No stacks yet" }
            p { "A stack is a group of services that are defined in a Compose file." }
            @if permissions.may_operate() {
                p { "Deploy one here, keep it in sync with a Git repository, or run:" }
                pre { "swarmctl stack deploy -c compose.yaml NAME" }
            } @else {
                p { "Stacks appear here when an operator or an admin deploys them." }
            }
        }
    }
}

/// Renders `stacks` with the health of their services.
pub fn table(cluster: &ClusterState, stacks: &[StackSummary]) -> Markup {
    let services: HashMap<&str, Vec<&Service>> = cluster.stacks().into_iter().collect();
    let rows = stacks.iter().map(|stack| {
        let services = services.get(stack.name.as_str()).map_or(&[][..], Vec::as_slice);
        row(stack, &StackHealth::new(cluster, services))
    });

    html! {
        table {
            thead { tr {
                th { "Stack" } th { "Health" } th.num { "Services" } th.num { "Running tasks" }
                th.num { "Revision" } th { "Git sync" } th { "Commit" }
            } }
            tbody { @for row in rows { (row) } }
        }
    }
}

fn row(stack: &StackSummary, health: &StackHealth) -> Markup {
    let status = stack.follow.as_ref().and_then(|follow| follow.status.as_ref());
    html! {
        tr #{ "stack-" (stack.name) } {
            th scope="row" { a href={ "/stack/" (stack.name) } { (stack.name) } }
            td { (health_badge(health.health)) (failure_badge(stack.latest.as_ref())) }
            td.num data-label="Services" { (stack.services) }
            td.num data-label="Tasks" { (health.running) "/" (health.desired) }
            td.num data-label="Revision" {
                @if stack.revision == 0 { "none" } @else { (stack.revision) }
            }
            td { @if let Some(follow) = &stack.follow { (git::badges(follow, stack.drifted)) } }
            td { @if let Some(status) = status { code { (short_commit(&status.applied_commit)) } } }
        }
    }
}
