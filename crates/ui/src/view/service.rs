//! One service: its tasks, what may be done with it. Its versions and its settings are panels.

use maud::{Markup, html};
use swarm_api::Service;
use swarm_docker_json::words::{ports, without_digest};

use super::Sheet;
use super::services::{kind, notes, runs};
use super::task::{Column, table};
use super::words::time;
use crate::cluster::Cluster;
use crate::cluster::standing::Standing;

pub fn sheet(cluster: &Cluster, name: &str) -> Sheet {
    let Some(service) = cluster.service(name) else {
        let gone = html! {
            div.empty #gone {
                p { "There is no service " b { (name) } ". It may have been removed." }
            }
        };
        return Sheet::of("of-service").with("gone", gone);
    };
    let groups = cluster.tasks_by_service();
    let tasks = groups.get(service.id.as_str()).map_or(&[][..], Vec::as_slice);
    let standing = Standing::new(cluster, service, tasks);
    let head = html! {
        div.head #head {
            p.line {
                b.num { (runs(&standing)) } " " (kind(cluster, &standing)) (notes(&standing))
            }
            (facts(service))
            (actions(service))
        }
    };
    let of_service = [Column::Name, Column::Node, Column::State, Column::Since, Column::Image];
    Sheet::of("of-service")
        .with("head", head)
        .with("tasks", table(cluster, "Tasks", tasks, &of_service))
}

fn facts(service: &Service) -> Markup {
    let image = service.spec.as_ref().and_then(|spec| spec.container()).map_or("", |c| &c.image);
    let ports = ports(service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports));
    let stack = crate::cluster::stack_of(service);
    let created = service.meta.as_ref().and_then(|meta| meta.created_at);
    html! {
        dl.facts {
            div { dt { "Image" } dd { (without_digest(image)) } }
            @if !ports.is_empty() { div { dt { "Ports" } dd { (ports) } } }
            @if !stack.is_empty() { div { dt { "Stack" } dd { (stack) } } }
            div { dt { "Made" } dd { (time(created.as_ref())) " ago" } }
        }
    }
}

/// Buttons that ask before they act. Whoever may not is told so by the managers.
fn actions(service: &Service) -> Markup {
    let name = service.spec_name();
    let has_former = service.previous_spec.is_some();
    html! {
        div.actions data-of=(name) {
            @if let Some(replicas) = service.replicas() {
                button type="button" data-ask="scale" data-value=(replicas) { "Scale…" }
            }
            button type="button" data-ask="restart" { "Restart…" }
            @if has_former { button type="button" data-ask="rollback" { "Roll back…" } }
            button.bad type="button" data-ask="remove" { "Remove…" }
        }
    }
}
