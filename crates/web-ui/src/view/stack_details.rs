//! The services of one stack. The other parts of the stack's page are panels.

use maud::{Html, html};

use super::PageContent;
use super::services::{quota_usage, service_rows, service_table};
use crate::cluster::ClusterState;

/// Renders the services of the stack with the given name.
pub fn render(cluster: &ClusterState, name: &str) -> PageContent {
    let mut content = PageContent::new("services");
    let stacks = cluster.stacks();
    let Some((_, services)) = stacks.iter().find(|(stack, _)| *stack == name) else {
        let empty = html! { div.empty #no-services { h2 { "This stack has no services" } } };
        return content.with("no-services", empty);
    };

    let rows: Vec<Html> = service_rows(cluster, services, &cluster.tasks_by_service());
    let section = html! {
        section.stack #services {
            (service_table(&rows))
            @if let Some(quota) = cluster.quotas.get(name) { p.hint { (quota_usage(quota)) } }
        }
    };
    content.add_list("services", section, &rows);
    content
}
