//! `swarmctl system df --verbose`: disk usage of each object.

use std::time::SystemTime;

use anyhow::Result;
use serde_json::{Map, Value, json};
use swarm_api::id::short;
use swarm_api::size::format_decimal;
use swarm_docker_types::time::parse;

use crate::age::format_ago;
use crate::commands::container::ls::container_row;
use crate::commands::image::ls::image_rows;
use crate::listing::{Column, ListFlags, Listing, TableFlags};
use crate::output;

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
pub fn print(usage: &Value, flags: &TableFlags) -> Result<()> {
    let sections = sections(usage, SystemTime::now());
    if flags.is_default_table() {
        let tables = sections.iter().map(|(_, heading, listing)| {
            let table = listing.render(&ListFlags::default())?;
            Ok(format!("{heading}\n\n{table}"))
        });
        let tables = tables.collect::<Result<Vec<_>>>()?;
        return Ok(output::write_bytes(tables.join("\n").as_bytes())?);
    }
    let document = sections
        .iter()
        .map(|(name, _, listing)| ((*name).to_owned(), Value::Array(listing.public_rows())));
    let document = Value::Object(document.collect::<Map<_, _>>());
    match flags.output {
        Some(format) => Ok(output::write_bytes(format.render(&document)?.as_bytes())?),
        None => Listing { columns: &[], rows: vec![document], quiet_field: "" }
            .print(&flags.clone().into()),
    }
}

/// Returns the key, heading and listing of each object type.
fn sections(usage: &Value, now: SystemTime) -> [(&'static str, String, Listing); 4] {
    let rows = |kind: &str, row: &dyn Fn(&Value) -> Value| -> Vec<Value> {
        usage[kind].as_array().into_iter().flatten().map(row).collect()
    };
    let images = rows("Images", &|entry| image_usage_row(entry, now));
    let cache_rows = rows("BuildCache", &|entry| build_cache_row(entry, now));
    let records = usage["BuildCache"].as_array().into_iter().flatten();
    let cache_size = format_decimal(records.map(|record| u64_or_zero(&record["Size"])).sum());
    let to_listing = |columns, rows| Listing { columns, rows, quiet_field: "ID" };
    [
        ("Images", "Images space usage:".to_owned(), to_listing(IMAGE_COLUMNS, images)),
        (
            "Containers",
            "Containers space usage:".to_owned(),
            to_listing(CONTAINER_COLUMNS, rows("Containers", &container_usage_row)),
        ),
        (
            "Volumes",
            "Local Volumes space usage:".to_owned(),
            to_listing(VOLUME_COLUMNS, rows("Volumes", &volume_usage_row)),
        ),
        (
            "BuildCache",
            format!("Build cache usage: {cache_size}"),
            to_listing(BUILD_CACHE_COLUMNS, cache_rows),
        ),
    ]
}

/// Returns a size or count, or 0 if it is unknown (negative).
fn u64_or_zero(value: &Value) -> u64 {
    value.as_u64().unwrap_or(0)
}

/// Returns the row for the first tag of an image.
fn image_usage_row(image: &Value, now: SystemTime) -> Value {
    let mut row = image_rows(image, "", now, false).into_iter().next().unwrap_or_default();
    let shared = u64_or_zero(&image["SharedSize"]);
    row["SharedSize"] = format_decimal(shared).into();
    row["UniqueSize"] = format_decimal(u64_or_zero(&image["Size"]).saturating_sub(shared)).into();
    row["Containers"] = u64_or_zero(&image["Containers"]).into();
    row
}

fn container_usage_row(container: &Value) -> Value {
    let mut row = container_row(container, "", false);
    let mounts = container["Mounts"].as_array().into_iter().flatten();
    row["LocalVolumes"] = mounts.filter(|mount| mount["Type"] == "volume").count().into();
    row["Size"] = format_decimal(u64_or_zero(&container["SizeRw"])).into();
    row
}

fn volume_usage_row(volume: &Value) -> Value {
    let usage_data = &volume["UsageData"];
    json!({
        "Name": volume["Name"],
        "Links": u64_or_zero(&usage_data["RefCount"]),
        "Size": usage_data["Size"].as_u64().map_or_else(|| "N/A".to_owned(), format_decimal),
    })
}

fn build_cache_row(record: &Value, now: SystemTime) -> Value {
    let since = |key: &str| format_ago(record[key].as_str().and_then(parse).as_ref(), now);
    json!({
        "ID": short(record["ID"].as_str().unwrap_or_default()),
        "CacheType": record["Type"],
        "Description": record["Description"],
        "Size": format_decimal(u64_or_zero(&record["Size"])),
        "CreatedSince": since("CreatedAt"),
        "LastUsedSince": since("LastUsedAt"),
        "UsageCount": record["UsageCount"],
        "Shared": record["Shared"],
    })
}

#[cfg(test)]
mod tests {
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
        let sections = sections(&usage, SystemTime::UNIX_EPOCH);
        let format_section = |index: usize, keys: &[&str]| {
            let (_, heading, listing) = &sections[index];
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
