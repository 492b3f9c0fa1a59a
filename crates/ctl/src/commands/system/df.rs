//! `swarmctl system df`.

mod verbose;

use anyhow::Result;
use clap::Args;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::system::DiskUsage;

use super::NodeFlag;
use crate::client::Client;
use crate::output::listing::{Column, Listing, TableFlags};
use crate::output::record::Record;

const COLUMNS: &[Column] = &[
    ("TYPE", "Type"),
    ("TOTAL", "TotalCount"),
    ("ACTIVE", "Active"),
    ("SIZE", "Size"),
    ("RECLAIMABLE", "Reclaimable"),
];
/// Container states in which the writable layer is in use.
const ACTIVE_STATES: [&str; 3] = ["running", "paused", "restarting"];

#[derive(Args, Debug)]
pub struct DfFlags {
    /// List the disk usage of each object
    #[arg(short, long)]
    verbose: bool,
    #[command(flatten)]
    table: TableFlags,
    #[command(flatten)]
    node: NodeFlag,
}

impl DfFlags {
    /// Prints disk usage by object type, or by object with `--verbose`.
    pub async fn run(self, client: &Client) -> Result<()> {
        let usage = self.node.engine(client).disk_usage().await?;
        if self.verbose {
            return verbose::print(&usage, &self.table);
        }
        Listing { columns: COLUMNS, rows: rows(&usage), quiet_field: "Type" }
            .print(&self.table.into())
    }
}

/// Disk usage totals for one object type.
#[derive(Default)]
struct UsageSummary {
    total_count: usize,
    active_count: usize,
    size_bytes: u64,
    reclaimable_bytes: u64,
}

impl UsageSummary {
    /// Sums the sizes of `objects` and counts the active objects.
    fn new<T>(
        objects: Option<&[T]>,
        size: impl Fn(&T) -> u64,
        is_used: impl Fn(&T) -> bool,
    ) -> Self {
        let mut summary = Self::default();
        for object in objects.unwrap_or_default() {
            let size = size(object);
            summary.total_count += 1;
            summary.size_bytes += size;

            if is_used(object) {
                summary.active_count += 1;
            } else {
                summary.reclaimable_bytes += size;
            }
        }
        summary
    }

    fn row(&self, name: &str) -> Record {
        let percentage = (self.reclaimable_bytes * 100).checked_div(self.size_bytes);
        let percentage = percentage.map_or(String::new(), |percent| format!(" ({percent}%)"));
        Record::new()
            .set("Type", name)
            .set("TotalCount", self.total_count)
            .set("Active", self.active_count)
            .set("Size", format_decimal(self.size_bytes))
            .set("Reclaimable", format!("{}{percentage}", format_decimal(self.reclaimable_bytes)))
    }
}

/// Returns the size of the layers that only `image` uses.
fn unique_size(image: &ImageSummary) -> u64 {
    image.size.saturating_sub(known_or_zero(image.shared_size))
}

/// Returns a size or count, or 0 if it is unknown (negative).
fn known_or_zero(value: i64) -> u64 {
    u64::try_from(value).unwrap_or(0)
}

fn rows(usage: &DiskUsage) -> Vec<Record> {
    let mut images =
        UsageSummary::new(usage.images.as_deref(), unique_size, |image| image.containers > 0);

    // Shared layers are counted once and are freed only with the last image that uses them.
    let in_use = images.size_bytes - images.reclaimable_bytes;
    images.size_bytes = usage.layers_size;
    images.reclaimable_bytes = images.size_bytes.saturating_sub(in_use);

    let containers = UsageSummary::new(
        usage.containers.as_deref(),
        |container| container.size_rw,
        |container| ACTIVE_STATES.contains(&container.state.as_str()),
    );
    let volumes = UsageSummary::new(
        usage.volumes.as_deref(),
        |volume| known_or_zero(volume.usage_data.unwrap_or_default().size),
        |volume| volume.usage_data.unwrap_or_default().ref_count > 0,
    );
    // A layer that an image shares belongs to the images, and pruning the cache does not free it.
    let cache = UsageSummary::new(
        usage.build_cache.as_deref(),
        |record| if record.shared { 0 } else { record.size },
        |record| record.in_use,
    );

    vec![
        images.row("Images"),
        containers.row("Containers"),
        volumes.row("Local Volumes"),
        cache.row("Build Cache"),
    ]
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn unused_objects_are_reclaimable() {
        let usage = json!({
            "LayersSize": 1000,
            "Images": [
                {"Size": 600, "SharedSize": 100, "Containers": 2},
                {"Size": 500, "SharedSize": 100, "Containers": 0},
            ],
            "Containers": [{"State": "running", "SizeRw": 5}, {"State": "exited", "SizeRw": 15}],
            "Volumes": [{"UsageData": {"Size": -1, "RefCount": 1}}],
            "BuildCache": [{"Size": 70, "Shared": true}, {"Size": 30}],
        });
        let rows = rows(&serde_json::from_value(usage).unwrap());
        let format_row = |index: usize| {
            let text = |key: &str| rows[index][key].to_string().replace('"', "");
            ["TotalCount", "Active", "Size", "Reclaimable"].map(text).join(" ")
        };
        assert_eq!(format_row(0), "2 1 1kB 500B (50%)");
        assert_eq!(format_row(1), "2 1 20B 15B (75%)");
        assert_eq!(format_row(2), "1 1 0B 0B");
        assert_eq!(format_row(3), "2 0 30B 30B (100%)");
    }
}
