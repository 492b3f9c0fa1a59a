//! `swarmctl service history`: lists the versions available to `service rollback --to`.

use std::time::SystemTime;

use anyhow::Result;
use clap::Args;
use swarm_api::Service;
use swarm_docker_types::display::{format_ago, without_digest};

use super::find;
use crate::client::Client;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use swarm_docker_types::history::versions;

const COLUMNS: &[Column] =
    &[("VERSION", "Version"), ("SINCE", "Since"), ("IMAGE", "Image"), ("CHANGED", "Changed")];

#[derive(Args, Debug)]
pub struct HistoryFlags {
    #[command(flatten)]
    list: ListFlags,
    /// Service name or ID
    #[arg(value_name = "SERVICE")]
    service: String,
}

impl HistoryFlags {
    /// Lists the versions of the service, newest first.
    pub async fn run(self, client: &Client) -> Result<()> {
        let service = find(client, &self.service).await?;
        let rows = rows(&service, SystemTime::now());
        Listing { columns: COLUMNS, rows, quiet_field: "Version" }.print(&self.list)
    }
}

fn rows(service: &Service, now: SystemTime) -> Vec<Record> {
    let mut rows = Vec::new();
    for version in versions(service) {
        let image = version.spec.container().map_or("", |container| &container.image);
        let row = Record::new()
            .set("Version", version.number)
            .set("Since", format_ago(version.active_since.as_ref(), now))
            .set("Image", without_digest(image))
            .set("Changed", version.changed.join(", "));
        rows.push(row);
    }
    rows
}

#[cfg(test)]
mod tests {
    use swarm_api::{ContainerSpec, Revision, ServiceSpec, TaskSpec};

    use super::*;

    fn spec_with(image: &str, env: &[&str]) -> Option<ServiceSpec> {
        let env = env.iter().map(|e| (*e).to_owned()).collect();
        let container = ContainerSpec { image: image.into(), env, ..ContainerSpec::default() };
        let task = TaskSpec { container: Some(container), ..TaskSpec::default() };
        Some(ServiceSpec { task: Some(task), ..ServiceSpec::default() })
    }

    #[test]
    fn lists_versions_newest_first_with_changes() {
        let revision = |number, spec| Revision { number, spec, replaced_at: None };
        let history =
            vec![revision(4, spec_with("web:1", &[])), revision(5, spec_with("web:2", &[]))];
        let service = Service { spec: spec_with("web:3", &["A=1"]), history, ..Service::default() };
        let rows = rows(&service, SystemTime::UNIX_EPOCH);
        let cells: Vec<String> = rows
            .iter()
            .map(|r| format!("{} {} {}", r["Version"], r["Image"], r["Changed"]))
            .collect();
        let expected = ["6 \"web:3\" \"Image, Env\"", "5 \"web:2\" \"Image\"", "4 \"web:1\" \"\""];
        assert_eq!(cells, expected);
    }
}
