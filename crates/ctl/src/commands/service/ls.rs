//! `swarmctl service ls`. The table is shared with `stack services`.

use anyhow::Result;
use clap::Args;
use swarm_api::object::Stored;
use swarm_api::{Service, ServiceCounts, ServiceSpec};
use swarm_docker_types::display::{mode, ports, without_digest};
use swarm_rpc::ListServicesRequest;
use swarm_spec::filter::{Filter, FilterSet};

use crate::client::{Client, call};
use crate::input::filter::FilterKeys;
use crate::input::labels;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("ID", "ID"),
    ("NAME", "Name"),
    ("MODE", "Mode"),
    ("REPLICAS", "Replicas"),
    ("IMAGE", "Image"),
    ("PORTS", "Ports"),
];

/// Supported service filters.
pub const FILTERS: FilterKeys = FilterKeys(&[
    ("id", &[]),
    ("label", &[]),
    ("mode", &["replicated", "global", "replicated-job", "global-job"]),
    ("name", &[]),
    ("runtime", &["container", "plugin"]),
]);

#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    filter: Vec<Filter>,
    #[command(flatten)]
    list: ListFlags,
}

impl LsFlags {
    /// Lists the services that match the filters.
    pub async fn run(self, client: &Client) -> Result<()> {
        print(client, &self.filter, &self.list, |_| true).await.map(drop)
    }
}

/// Prints the services that match the filters and `predicate`. Returns their number.
pub async fn print(
    client: &Client,
    filter: &[Filter],
    list: &ListFlags,
    predicate: impl Fn(&Service) -> bool,
) -> Result<usize> {
    let filters = FilterSet::from(filter);
    let request = ListServicesRequest {
        filters: Some(filters.to_object_filters()),
        omit_history: true,
        ..ListServicesRequest::default()
    };

    let response = call!(client, list_services, request)?;
    let mut services = response.services;

    services.retain(|service| {
        predicate(service)
&& filters.match_any("mode", |mode_name| mode_name == service.mode_name())
            // Plugin services are not supported.
            && filters.match_any("runtime", |runtime| runtime == "container")
&& filters.match_labels("label", service.labels())
    });

    services.sort_by(|a, b| natural_cmp(a.spec_name(), b.spec_name()));

    let rows: Vec<Record> =
        services.iter().map(|service| row(service, response.counts.get(&service.id))).collect();
    let count = rows.len();
    Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(list)?;
    Ok(count)
}

fn row(service: &Service, counts: Option<&ServiceCounts>) -> Record {
    let container = service.spec.as_ref().and_then(ServiceSpec::container);
    let image = container.map_or("", |container| &container.image);
    Record::new()
        .set("ID", swarm_api::id::short(&service.id))
        .set("Name", service.spec_name())
        .set("Mode", mode(service))
        .set("Replicas", format_replicas(service, counts))
        .set("Image", without_digest(image))
        .set("Ports", ports(service.endpoint.as_ref().map_or(&[], |endpoint| &endpoint.ports)))
        .set("Labels", labels::join(service.labels()))
}

/// Formats the `REPLICAS` column as running/desired.
pub fn format_replicas(service: &Service, counts: Option<&ServiceCounts>) -> String {
    let counts = counts.cloned().unwrap_or_default();
    let placement = service.task_spec().and_then(|task| task.placement.as_ref());
    let max_per_node = placement.map_or(0, |placement| placement.max_replicas);

    let mut text = format!("{}/{}", counts.running, counts.desired);

    if max_per_node > 0 {
        text += &format!(" (max {max_per_node} per node)");
    }
    if service.is_sleeping() {
        text += " (sleeping)";
    }
    if let Some(split) = swarm_api::service::canary::traffic_split(service) {
        let paused = if service.is_update_paused() { ", paused" } else { "" };
        text += &format!(" (canary {}%{paused})", split.percent);
    }
    if service.is_job() {
        text += &format!(" ({}/{} completed)", counts.completed, counts.total_completions);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_running_and_desired_replicas() {
        let counts = ServiceCounts { running: 1, desired: 3, completed: 7, total_completions: 10 };
        assert_eq!(format_replicas(&Service::default(), Some(&counts)), "1/3");
        let mode = Some(swarm_api::service_spec::Mode::ReplicatedJob(Default::default()));
        let spec = Some(ServiceSpec { mode, ..Default::default() });
        let job = Service { spec, ..Service::default() };
        assert_eq!(format_replicas(&job, Some(&counts)), "1/3 (7/10 completed)");
    }
}
