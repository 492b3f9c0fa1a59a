//! Service page: tasks, volumes and actions. The other tabs are panels.

use maud::{Html, html};
use swarm_api::Service;
use swarm_api::service::slot;
use swarm_api::service_spec::Mode;
use swarm_docker_types::display::{ports, without_digest};
use swarm_spec::log_driver::credentials;

use super::format::time_element;
use super::services::{placement_summary, replica_count, status_badges};
use super::task_details::{Column, task_table};
use super::{PageContent, address, volumes};
use crate::cluster::ClusterState;
use crate::cluster::service_summary::ServiceSummary;
use crate::permissions::Permissions;

/// Renders the page for the service with the given name.
pub fn render(cluster: &ClusterState, name: &str, permissions: &Permissions) -> PageContent {
    let Some(service) = cluster.service(name) else {
        let not_found = html! {
            div.empty #not-found {
                p { "Service " b { (name) } " was not found. It may have been removed." }
            }
        };
        return PageContent::new("service-page").with("not-found", not_found);
    };

    let tasks = &cluster.tasks_of_service(&service.id);
    let status = ServiceSummary::new(cluster, service, tasks);
    let overview = html! {
        div.overview #overview {
            p.status-line {
                b.num { (replica_count(&status)) }
                    " " (placement_summary(cluster, &status)) (status_badges(&status))
            }
            (address::links(cluster, &[service]))
            (render_properties(service, slot::restart_count(tasks.iter().copied())))
            (action_buttons(service, permissions))
        }
    };

    let columns = [Column::Name, Column::Node, Column::State, Column::Since, Column::Image];
    let mut content = PageContent::new("service-page").with("overview", overview);
    if let Some(section) = super::canary::service_section(cluster, service, permissions) {
        content.add("canary", section);
    }
    content.add("tasks", task_table(cluster, "Tasks", tasks, &columns));
    match volumes::service_section(cluster, service.spec_name()) {
        Some(section) => content.with("volumes", section),
        None => content,
    }
}

fn render_properties(service: &Service, restarts: u64) -> Html {
    let image = service
        .spec
        .as_ref()
        .and_then(|spec| spec.container())
        .map_or("", |container| &container.image);
    let ports = ports(service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports));
    let stack = crate::cluster::stack_name(service);
    let created = service.meta.as_ref().and_then(|meta| meta.created_at);

    // The cache has the unredacted specs, and every role can open this page.
    let mut log_driver = service.task_spec().and_then(|task| task.log_driver.clone());
    if let Some(driver) = &mut log_driver {
        credentials::redact(driver);
    }

    html! {
        dl.properties {
            div { dt { "Image" } dd { (without_digest(image)) } }
            @if !ports.is_empty() { div { dt { "Ports" } dd { (ports) } } }
            @if restarts > 0 { div { dt { "Restarts" } dd { (restarts) } } }
            @if !stack.is_empty() {
                div { dt { "Stack" } dd { a href={ "/stack/" (stack) } { (stack) } } }
            }
            @if let Some(driver) = log_driver {
                div {
                    dt { "Log driver" }
                    dd {
                        @if driver.name.is_empty() { "default" } @else { (driver.name) }
                        @for (key, value) in &driver.options { " " (key) "=" (value) }
                    }
                }
            }
            @if let Some(rule) = service.autoscale() {
                div { dt { "Autoscale" } dd { (rule.to_string()) } }
            }
            (auto_update_property(service))
            (super::canary::property(service))
            div { dt { "Created" } dd { (time_element(created.as_ref())) " ago" } }
        }
    }
}

fn auto_update_property(service: &Service) -> Html {
    let Some(policy) = service.auto_update() else { return html! {} };
    html! {
        div {
            dt { "Auto-update" }
            dd {
                (policy.describe())
                @if let Some(image) = service.rolled_back_image() {
                    "; skips the rolled-back " (without_digest(image))
                }
                @if let Some(error) = service.auto_update_error() { br; span.danger { (error) } }
            }
        }
    }
}

/// Returns the number of tasks that scaling changes, or `None` if the service cannot be scaled.
fn scalable_count(service: &Service) -> Option<u64> {
    match service.mode() {
        Mode::ReplicatedJob(mode) => Some(mode.total_completions),
        _ => service.replicas(),
    }
}

/// Renders action buttons, which prompt for confirmation. The managers enforce authorization.
fn action_buttons(service: &Service, permissions: &Permissions) -> Html {
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    if !permissions.may_restart_object(annotations) {
        return html! {};
    }

    let name = service.spec_name();
    let may_roll_back = service.previous_spec.is_some()
        && permissions.may_control_task(annotations, service.task_spec());
    html! {
        div.actions data-target=(name) {
            @if let Some(replicas) = scalable_count(service) {
                button type="button" data-action="scale" data-value=(replicas) { "Scale…" }
            }
            button type="button" data-action="restart" { "Restart…" }
            @if may_roll_back { button type="button" data-action="rollback" { "Roll back…" } }
            @if permissions.may_change_object(annotations) {
                button.danger type="button" data-action="remove" { "Remove…" }
            }
        }
    }
}
