//! The start page: a card for each application, which is a stack or a service without a stack.

use std::collections::HashMap;

use maud::{Html, html};
use swarm_api::Service;
use swarm_api::stack::strip_prefix;
use swarm_client::{CallError, Client, call};
use swarm_rpc::{ListStacksRequest, StackSummary};

use super::summary::{failure_badge, health_badge};
use super::{REFRESH_SECONDS, git, migration, removal};
use crate::cache::ClusterCache;
use crate::cluster::ClusterState;
use crate::cluster::service_summary::ServiceSummary;
use crate::cluster::stack_health::StackHealth;
use crate::page::icon::Icon;
use crate::permissions::Permissions;
use crate::view::address;
use crate::view::format::time_element;
use crate::view::services::replica_count;

/// Maximum number of services that a card lists.
const MAX_SERVICES_PER_CARD: usize = 6;
/// Maximum number of cards for services without a stack.
const MAX_SERVICE_CARDS: usize = 48;

/// Renders the page, which loads [`panel`].
pub fn page(permissions: &Permissions) -> Html {
    html! {
        div.page-header {
            h1 { "Applications" }
            @if permissions.may_operate() {
                div.actions {
                    a.button href="/templates" { "Install an application" }
                    a.button href="/stacks/follow" { "Follow a repository" }
                    a.button.primary href="/stacks/deploy" { "Deploy a stack" }
                }
            }
        }
        div.start-page {
            div.object-panel data-load="/panel/stacks" data-interval=(REFRESH_SECONDS) {}
            div.overview-panels data-load="/panel/attention" data-interval="10" {}
        }
        @if permissions.is_admin() {
            div data-load="/panel/migration" data-interval=(migration::REFRESH_SECONDS) {}
        }
    }
}

/// Renders the cards.
pub async fn panel(
    client: &Client,
    cache: &ClusterCache,
    permissions: &Permissions,
) -> Result<Html, CallError> {
    let stacks = call!(client, list_stacks, ListStacksRequest::default())?.stacks;
    let (removed, stacks): (Vec<_>, Vec<_>) =
        stacks.into_iter().partition(|stack| stack.is_removed);
    let _subscriber = cache.subscribe_when_ready().await;

    let cluster = cache.read();
    let is_empty = stacks.is_empty() && cluster.services.is_empty();
    let applications = if is_empty { empty(permissions) } else { cards(&cluster, &stacks) };
    Ok(html! { (applications) (removal::links(&removed)) })
}

fn empty(permissions: &Permissions) -> Html {
    html! {
        div.empty {
            h2 { "No applications yet" }
            p { "An application is a stack: the services that a Compose file defines." }
            @if permissions.may_operate() {
                p { a href="/stacks/deploy" { "Paste a Compose file" } " to deploy one, or run:" }
                pre { "swarmctl stack deploy -c compose.yaml NAME" }
            } @else {
                p { "Stacks appear here when an operator or an admin deploys them." }
            }
        }
    }
}

/// Renders `stacks` and the services without a stack.
pub fn cards(cluster: &ClusterState, stacks: &[StackSummary]) -> Html {
    let services: HashMap<&str, Vec<&Service>> = cluster.stacks().into_iter().collect();
    let services_of = |stack: &str| services.get(stack).map_or(&[][..], Vec::as_slice);
    let others = services_of("");

    html! {
        div.applications {
            @for stack in stacks { (stack_card(cluster, stack, services_of(&stack.name))) }
            @for service in others.iter().take(MAX_SERVICE_CARDS) { (service_card(cluster, service)) }
        }
        @if others.len() > MAX_SERVICE_CARDS { p { a href="/services" { "Show all services" } } }
    }
}

fn stack_card(cluster: &ClusterState, stack: &StackSummary, services: &[&Service]) -> Html {
    let path = format!("/stack/{}", stack.name);
    html! {
        article.application #{ "stack-" (stack.name) } {
            (card_header(cluster, Icon::LAYERS, &stack.name, &path, services))
            p.badges {
                (failure_badge(stack.latest.as_ref()))
                @if let Some(follow) = &stack.follow { " " (git::badges(follow, stack.drifted)) }
            }
            ul {
                @for service in services.iter().take(MAX_SERVICES_PER_CARD) {
                    (service_item(cluster, &stack.name, service))
                }
                @if services.len() > MAX_SERVICES_PER_CARD {
                    li.muted { "and " (services.len() - MAX_SERVICES_PER_CARD) " more" }
                }
            }
            footer {
                span { @if let Some(latest) = &stack.latest {
                    "Revision " (latest.number) ", " (time_element(latest.created_at.as_ref())) " ago"
                } }
                (logs_link(&stack.name, &path))
            }
        }
    }
}

fn service_card(cluster: &ClusterState, service: &Service) -> Html {
    let name = service.spec_name();
    let path = format!("/service/{name}");
    html! {
        article.application #{ "service-" (service.id) } {
            (card_header(cluster, Icon::BOX, name, &path, &[service]))
            ul { (service_item(cluster, "", service)) }
            footer { span { "Service without a stack" } (logs_link(name, &path)) }
        }
    }
}

fn card_header(
    cluster: &ClusterState,
    icon: Icon,
    name: &str,
    path: &str,
    services: &[&Service],
) -> Html {
    html! {
        header {
            (icon.render())
            h2 { a href=(path) { (name) } }
            (health_badge(StackHealth::new(cluster, services).health))
        }
        (address::links(cluster, services))
    }
}

fn service_item(cluster: &ClusterState, stack: &str, service: &Service) -> Html {
    let name = service.spec_name();
    html! {
        li {
            a href={ "/service/" (name) } { (strip_prefix(name, stack).unwrap_or(name)) }
            span.num { (replica_count(&ServiceSummary::new(cluster, service, &[]))) }
        }
    }
}

fn logs_link(name: &str, path: &str) -> Html {
    html! { a href={ (path) "/logs" } aria-label={ "Logs of " (name) } { "Logs" } }
}
