//! `swarmctl system df --verbose`: disk usage of each object.

use std::time::SystemTime;

use anyhow::Result;
use swarm_api::id::short;
use swarm_api::text::size::format_decimal;
use swarm_docker_types::container::ContainerSummary;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::image::ImageSummary;
use swarm_docker_types::system::{BuildCacheRecord, DiskUsage};
use swarm_docker_types::time::parse;
use swarm_docker_types::volume::Volume;

use super::{known_or_zero, unique_size};
use crate::commands::container::ls::container_row;
use crate::commands::image::ls::image_rows;
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing, TableFlags};
use crate::output::record::Record;

const IMAGE_COLUMNS: &[Column] = &[
    ("REPOSITORY", "Repository"),
    ("TAG", "Tag"),
    ("IMAGE ID", "ID"),
    ("CREATED", "CreatedSince"),
    ("SIZE", "Size"),
    ("SHARED SIZE", "SharedSize"),
    ("UNIQUE SIZE", "UniqueSize"),
    ("CONTAINERS", "Containers"),
];
const CONTAINER_COLUMNS: &[Column] = &[
    ("CONTAINER ID", "ID"),
    ("IMAGE", "Image"),
    ("COMMAND", "Command"),
    ("LOCAL VOLUMES", "LocalVolumes"),
    ("SIZE", "Size"),
    ("CREATED", "RunningFor"),
    ("STATUS", "Status"),
    ("NAMES", "Names"),
];
const VOLUME_COLUMNS: &[Column] = &[("VOLUME NAME", "Name"), ("LINKS", "Links"), ("SIZE", "Size")];
const BUILD_CACHE_COLUMNS: &[Column] = &[
    ("CACHE ID", "ID"),
    ("CACHE TYPE", "CacheType"),
    ("SIZE", "Size"),
    ("CREATED", "CreatedSince"),
    ("LAST USED", "LastUsedSince"),
    ("USAGE", "UsageCount"),
    ("SHARED", "Shared"),
];

/// Prints a table for each object type, or a single document if a format is requested.
pub fn print(usage: &DiskUsage, flags: &TableFlags) -> Result<()> {
    let sections = sections(usage, SystemTime::now());

    if flags.is_default_table() {
        let mut tables = Vec::new();
        for Section { heading, listing, .. } in &sections {
            tables.push(format!("{heading}\n\n{}", listing.render(&ListFlags::default())?));
        }
        return Ok(output::write_bytes(tables.join("\n").as_bytes())?);
    }

    let mut document = Record::new();
    for section in &sections {
        document = document.set(section.key, section.listing.public_rows());
    }

    match flags.output {
        Some(format) => Ok(output::write_bytes(format.render(&document)?.as_bytes())?),
        None => Listing { columns: &[], rows: vec![document], quiet_field: "" }
            .print(&flags.clone().into()),
    }
}

/// The objects of one type.
struct Section {
    /// Field name in a JSON or YAML document.
    key: &'static str,
    heading: String,
    listing: Listing,
}

impl Section {
    fn new(
        key: &'static str,
        heading: &str,
        columns: &'static [Column],
        rows: Vec<Record>,
    ) -> Self {
        Self {
            key,
            heading: heading.to_owned(),
            listing: Listing { columns, rows, quiet_field: "ID" },
        }
    }
}

fn sections(usage: &DiskUsage, now: SystemTime) -> [Section; 4] {
    let images =
        usage.images.iter().flatten().filter_map(|image| image_usage_row(image, now)).collect();
    let containers = usage.containers.iter().flatten().map(container_usage_row).collect();
    let volumes = usage.volumes.iter().flatten().map(volume_usage_row).collect();

    let records = usage.build_cache.iter().flatten();
    let cache_rows = records.clone().map(|record| build_cache_row(record, now)).collect();
    let cache_size = format_decimal(records.map(|record| record.size).sum());
    let cache_heading = format!("Build cache usage: {cache_size}");

    [
        Section::new("Images", "Images space usage:", IMAGE_COLUMNS, images),
        Section::new("Containers", "Containers space usage:", CONTAINER_COLUMNS, containers),
        Section::new("Volumes", "Local Volumes space usage:", VOLUME_COLUMNS, volumes),
        Section::new("BuildCache", &cache_heading, BUILD_CACHE_COLUMNS, cache_rows),
    ]
}

/// Returns the row for the first tag of an image.
fn image_usage_row(image: &ImageSummary, now: SystemTime) -> Option<Record> {
    let row = image_rows(image, "", now, false).into_iter().next()?;
    Some(
        row.set("SharedSize", format_decimal(known_or_zero(image.shared_size)))
            .set("UniqueSize", format_decimal(unique_size(image)))
            .set("Containers", known_or_zero(image.containers)),
    )
}

fn container_usage_row(container: &ContainerSummary) -> Record {
    let volumes = container.mounts.iter().filter(|mount| mount.kind == "volume");
    container_row(container, "", false)
        .set("LocalVolumes", volumes.count())
        .set("Size", format_decimal(container.size_rw))
}

fn volume_usage_row(volume: &Volume) -> Record {
    let usage = volume.usage_data.unwrap_or_default();
    let size = match u64::try_from(usage.size) {
        Ok(size) => format_decimal(size),
        Err(_) => "N/A".to_owned(),
    };

    Record::new().set("Name", &volume.name).set("Links", usage.ref_count).set("Size", size)
}

fn build_cache_row(record: &BuildCacheRecord, now: SystemTime) -> Record {
    Record::new()
        .set("ID", short(&record.id))
        .set("CacheType", &record.kind)
        .set("Description", &record.description)
        .set("Size", format_decimal(record.size))
        .set("CreatedSince", format_ago(parse(&record.created_at).as_ref(), now))
        .set("LastUsedSince", format_ago(parse(&record.last_used_at).as_ref(), now))
        .set("UsageCount", record.usage_count)
        .set("Shared", record.shared)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_one_row_per_object() {
        let usage = json!({
            "Images": [{
                "Id": "sha256:0123456789abcdef", "RepoTags": ["web:1", "web:2"],
                "Size": 600, "SharedSize": 100, "Containers": 2,
            }],
            "Containers": [{
                "Id": "ab", "Names": ["/box"], "SizeRw": 5,
                "Mounts": [{"Type": "volume"}, {"Type": "bind"}],
            }],
            "Volumes": [{"Name": "data", "UsageData": {"Size": -1, "RefCount": 1}}],
            "BuildCache": [{"ID": "cd", "Size": 7}, {"ID": "ef", "Size": 8}],
        });
        let sections = sections(&serde_json::from_value(usage).unwrap(), SystemTime::UNIX_EPOCH);
        let format_section = |index: usize, keys: &[&str]| {
            let Section { heading, listing, .. } = &sections[index];
            let cells = keys.iter().map(|key| listing.rows[0][*key].to_string().replace('"', ""));
            format!("{heading} {} x {}", listing.rows.len(), cells.collect::<Vec<_>>().join(" "))
        };
        let image = ["Repository", "Tag", "SharedSize", "UniqueSize", "Containers"];
        assert_eq!(format_section(0, &image), "Images space usage: 1 x web 1 100B 500B 2");
        let container = ["Names", "LocalVolumes", "Size"];
        assert_eq!(format_section(1, &container), "Containers space usage: 1 x box 1 5B");
        let volume = ["Name", "Links", "Size"];
        assert_eq!(format_section(2, &volume), "Local Volumes space usage: 1 x data 1 N/A");
        assert_eq!(format_section(3, &["ID", "Size"]), "Build cache usage: 15B 2 x cd 7B");
    }
}
