//! Page fragments that are loaded separately, because their data is not cached or depends on the
//! user's role.

pub mod history;
pub mod usage;

use std::collections::BTreeMap;

use maud::{Html, html};
use swarm_api::{Service, ServiceSpec};
use swarm_client::{CallError, Client, call};
use swarm_docker_types::display::without_digest;
use swarm_docker_types::history::versions as service_versions;
use swarm_docker_types::wire::Mirror;
use swarm_rpc::GetServiceRequest;

use crate::permissions::Permissions;
use crate::view::format;

/// Renders the version history of a service, with a rollback button for each previous version.
pub async fn versions(
    client: &Client,
    name: String,
    permissions: &Permissions,
) -> Result<Html, CallError> {
    let request = GetServiceRequest { service: name.clone() };
    let response = call!(client, get_service, request)?;
    let service = response.service.unwrap_or_default();
    let versions = service_versions(&service);
    let current = response.outcome.as_ref();

    let mut log_lines = BTreeMap::new();
    for version in &versions {
        let outcome = service.outcome_of(version.number, current);
        if let Some(outcome) = outcome.filter(|outcome| outcome.result().is_failure()) {
            log_lines.insert(version.number, client.recorded_log_lines(&outcome.task_id).await);
        }
    }

    Ok(html! {
        table data-target=(name) {
            thead { tr {
                th.num { "Revision" } th { "Since" } th { "Author" } th { "Image" } th { "Result" }
                th { "Changed" } td {}
            } }
            tbody { @for (index, version) in versions.iter().enumerate() {
                tr {
                    td.num { (version.number) }
                    td.timestamp { (format::time_element(version.active_since.as_ref())) }
                    td {
                        (version.author)
                        @if !version.commit.is_empty() {
                            p.hint { "commit " (swarm_api::stack::gitops::short_commit(version.commit)) }
                        }
                    }
                    td.image { (image_name(version.spec)) }
                    td {
                        @if let Some(outcome) = service.outcome_of(version.number, current) {
                            (format::result_badge(outcome.result()))
                            @if !outcome.reason.is_empty() { p.hint { (outcome.reason) } }
                        }
                        @if let Some(lines) = log_lines.get(&version.number) {
                            (history::log_lines(lines))
                        }
                    }
                    td { (version.changed.join(", ")) }
                    td { @if index == 0 {
                        span.muted { "current" }
                    } @else if may_restore(permissions, &service, version.spec) {
                        button type="button" data-action="rollback" data-value=(version.number) {
                            "Restore this revision…"
                        }
                    } }
                }
            } }
        }
    })
}

/// Returns whether the user may control the tasks of both `spec` and the service's current spec.
fn may_restore(permissions: &Permissions, service: &Service, spec: &ServiceSpec) -> bool {
    let annotations = spec.annotations.as_ref();
    permissions.may_control_task(annotations, spec.task.as_ref())
        && permissions.may_control_task(annotations, service.task_spec())
}

/// Renders the service spec in the format of `service inspect`. The spec is requested as the user,
/// so the managers redact it for the user's role.
pub async fn settings(client: &Client, name: String) -> Result<Html, CallError> {
    let request = GetServiceRequest { service: name };
    let service = call!(client, get_service, request)?.service.unwrap_or_default();
    let spec = service.spec.as_ref().map(swarm_docker_types::spec::ServiceSpec::from_api);
    let spec = serde_json::to_string_pretty(&spec).unwrap_or_default();
    Ok(html! { pre tabindex="0" role="group" aria-label="Settings" { (spec) } })
}

fn image_name(spec: &ServiceSpec) -> String {
    without_digest(spec.container().map_or("", |container| &container.image))
}
