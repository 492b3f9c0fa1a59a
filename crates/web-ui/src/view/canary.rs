//! Canary release section of the service page: the live comparison of the versions, and the
//! controls that override it.

use maud::{Html, html};
use swarm_api::{CanaryStatus, CanaryVerdict, Service, ServiceSpec};
use swarm_docker_types::display::without_digest;

use crate::cluster::ClusterState;
use crate::permissions::Permissions;

/// Renders the release in progress. Returns `None` if there is none.
pub fn service_section(
    cluster: &ClusterState,
    service: &Service,
    permissions: &Permissions,
) -> Option<Html> {
    service.canary.as_ref()?;
    let annotations = service.spec.as_ref().and_then(|spec| spec.annotations.as_ref());
    let may_control = permissions.may_change_object(annotations)
        && permissions.may_control_task(annotations, service.task_spec());

    Some(html! {
        section.panel #canary {
            h2 { "Canary release" }
            @match cluster.canaries.get(&service.id) {
                Some(status) => { (comparison(service, status)) }
                None => { p.muted { "Waiting for the first measurement." } }
            }
            @if may_control {
                div.actions data-target=(service.spec_name()) {
                    button type="button" data-action="promote" data-value=(service.spec_version) {
                        "Promote…"
                    }
                    button type="button" data-action="rollback" { "Roll back…" }
                }
            }
        }
    })
}

fn comparison(service: &Service, status: &CanaryStatus) -> Html {
    let versions = [
        ("New", image(service.spec.as_ref()), status.canary.unwrap_or_default()),
        ("Stable", image(service.previous_spec.as_ref()), status.stable.unwrap_or_default()),
    ];

    html! {
        p.warning[status.paused] {
            "In " (status.describe_step()) ", "
            (status.running_tasks) "/" (status.desired_tasks) " tasks"
            @if !status.reason.is_empty() { ": " (status.reason) }
        }
        table.objects {
            thead { tr {
                th { "Version" } th { "Image" } th.num { "Requests" } th.num { "Errors" }
                th.num { "Latency (p95)" }
            } }
            tbody {
                @for (name, image, traffic) in versions {
                    tr {
                        th scope="row" { (name) }
                        td { (image) }
                        td.num data-label="Requests" { (traffic.requests) }
                        td.num data-label="Errors" { (traffic.describe_errors()) }
                        td.num data-label="Latency (p95)" { (traffic.describe_latency()) }
                    }
                }
                tr {
                    th scope="row" { "Verdict" }
                    td {} td {}
                    td.num data-label="Errors" { (verdict(status.errors())) }
                    td.num data-label="Latency" { (verdict(status.latency())) }
                }
            }
        }
    }
}

fn image(spec: Option<&ServiceSpec>) -> String {
    let container = spec.and_then(ServiceSpec::container);
    container.map(|container| without_digest(&container.image).to_string()).unwrap_or_default()
}

fn verdict(verdict: CanaryVerdict) -> Html {
    let is_pending = verdict == CanaryVerdict::InsufficientTraffic;
    html! { span.danger[verdict == CanaryVerdict::Fail].muted[is_pending] { (verdict.name()) } }
}

/// Renders the settings for the properties of the service.
pub fn property(service: &Service) -> Html {
    let Some(config) = service.canary_config() else { return html! {} };
    let settings = config.describe().map(|(label, value)| format!("{label}: {value}"));
    html! { div { dt { "Canary" } dd { (settings.join("; ")) } } }
}

#[cfg(test)]
mod tests {
    use swarm_api::CanaryTraffic;

    use super::*;

    #[test]
    fn shows_both_versions_and_the_verdicts() {
        let canary = Some(CanaryTraffic { requests: 400, errors: 20, latency: None });
        let mut status = CanaryStatus { step: 1, step_count: 3, canary, ..Default::default() };
        status.set_errors(CanaryVerdict::Fail);
        let html = comparison(&Service::default(), &status).into_string();
        for expected in ["step 1/3", ">400<", ">5.00%<", ">fail<", ">insufficient traffic<"] {
            assert!(html.contains(expected), "{expected}: {html}");
        }
    }
}
