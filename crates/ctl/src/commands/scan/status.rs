//! `swarmctl scan status` and `swarmctl scan db status`.

use std::time::SystemTime;

use anyhow::{Context, Result};
use clap::Args;
use swarm_api::image::scanner::{NO_DATABASE, NOT_SET_UP};
use swarm_api::text::sanitize::escape_single_line;
use swarm_api::{ScanDatabase, ScannerConfig, ScannerTool};
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{GetScannerStatusRequest, GetScannerStatusResponse, ScannerReplicaStatus};

use crate::client::Client;
use crate::output::listing::{Listing, TableFlags};
use crate::output::record::Record;
use crate::output::{self, table};

#[derive(Args, Debug)]
pub struct StatusFlags {
    #[command(flatten)]
    table: TableFlags,
}

impl StatusFlags {
    /// Prints the status, and a warning if the database is missing or outdated.
    pub async fn run(self, client: &Client) -> Result<()> {
        let GetScannerStatusResponse { config, managers } = fetch(client).await?;
        let config = config.context(NOT_SET_UP)?;
        let now = SystemTime::now();

        if self.table.is_default_table() {
            output::write_bytes(table::align(&to_lines(&config, &managers, now)).as_bytes())?;
        } else {
            let rows = vec![to_record(&config, &managers, now)];
            Listing { columns: &[], rows, quiet_field: "Syft" }.print(&self.table.into())?;
        }

        let warning = match &config.database {
            Some(database) => database.outdated_warning(now),
            None => Some(NO_DATABASE.into()),
        };
        if let Some(warning) = warning {
            output::warning(warning);
        }
        Ok(())
    }
}

/// Returns the status. Waits for a leader, so other commands call it before a request that is not
/// retried.
pub async fn fetch(client: &Client) -> Result<GetScannerStatusResponse> {
    // The method belongs to another gRPC service, so the control client is not used.
    client
        .call("get_scanner_status", |_control| {
            let mut scanner = client.scanner();
            async move { scanner.get_scanner_status(GetScannerStatusRequest {}).await }
        })
        .await
}

/// Like [`fetch`], but fails if the scanners are not set up.
pub async fn fetch_config(client: &Client) -> Result<ScannerConfig> {
    fetch(client).await?.config.context(NOT_SET_UP)
}

/// Returns the version and the origin of a scanner.
pub fn describe_tool(tool: Option<&ScannerTool>) -> String {
    let ScannerTool { file, image, version } = tool.cloned().unwrap_or_default();
    match image.as_str() {
        "" => format!("{version} (program {})", file.unwrap_or_default().digest),
        image => format!("{version} (image {image})"),
    }
}

/// Returns the schema and the age of a database.
pub fn describe_database(database: &ScanDatabase, now: SystemTime) -> String {
    let age = format_ago(database.built_at.as_ref(), now).to_lowercase();
    format!("schema {}, built {age}", database.schema_version)
}

fn manager_state(manager: &ScannerReplicaStatus) -> &'static str {
    match (manager.is_reachable, manager.is_complete) {
        (false, _) => "unreachable",
        (true, false) => "incomplete",
        (true, true) => "ready",
    }
}

fn to_lines(
    config: &ScannerConfig,
    managers: &[ScannerReplicaStatus],
    now: SystemTime,
) -> Vec<String> {
    let database = config.database.as_ref().map(|database| describe_database(database, now));
    let managers =
        managers.iter().map(|manager| format!("{} ({})", manager.hostname, manager_state(manager)));
    let updates = match config.database_url.as_str() {
        "" => "disabled".to_owned(),
        url => format!("daily from {url}"),
    };

    let mut fields = vec![
        ("Syft", describe_tool(config.syft.as_ref())),
        ("Grype", describe_tool(config.grype.as_ref())),
        ("Database", database.unwrap_or_else(|| "none".into())),
        ("Updates", updates),
    ];
    if let Some(time) = &config.update_checked_at {
        let result =
            if config.update_error.is_empty() { "succeeded" } else { &config.update_error };
        fields.push(("Last update", format!("{}: {result}", format_ago(Some(time), now))));
    }
    fields.push(("Managers", managers.collect::<Vec<_>>().join(", ")));

    fields.iter().map(|(name, value)| format!("{name}:\t{}", escape_single_line(value))).collect()
}

fn to_record(config: &ScannerConfig, managers: &[ScannerReplicaStatus], now: SystemTime) -> Record {
    Record::new()
        .set("Syft", config.syft.as_ref().map(tool_record))
        .set("Grype", config.grype.as_ref().map(tool_record))
        .set("Database", config.database.as_ref().map(|database| database_record(database, now)))
        .set("UpdateURL", &config.database_url)
        .set("UpdateCheckedAt", config.update_checked_at.as_ref().map(|time| rfc3339(Some(time))))
        .set("UpdateError", &config.update_error)
        .set("Managers", managers.iter().map(manager_record).collect::<Vec<_>>())
}

fn tool_record(tool: &ScannerTool) -> Record {
    let digest = tool.file.as_ref().map(|file| &file.digest);
    Record::new().set("Version", &tool.version).set("Image", &tool.image).set("Digest", digest)
}

fn database_record(database: &ScanDatabase, now: SystemTime) -> Record {
    Record::new()
        .set("BuiltAt", rfc3339(database.built_at.as_ref()))
        .set("Schema", &database.schema_version)
        .set("Digest", database.digest())
        .set("Outdated", database.outdated_warning(now).is_some())
}

fn manager_record(manager: &ScannerReplicaStatus) -> Record {
    Record::new().set("Hostname", &manager.hostname).set("State", manager_state(manager))
}
