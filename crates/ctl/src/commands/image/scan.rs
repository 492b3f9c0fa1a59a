//! `swarmctl image scan`.

use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{ScanReport, VulnerabilityFinding, VulnerabilitySeverity};
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{ScanImageRequest, ScanImageResponse, ScanOutput};

use crate::client::{Client, into_local_response};
use crate::commands::scan::with_finding;
use crate::output::format::OutputFormat;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::{output, registry_auth};

const COLUMNS: &[Column] = &[
    ("VULNERABILITY", "ID"),
    ("SEVERITY", "Severity"),
    ("PACKAGE", "Package"),
    ("TYPE", "PackageType"),
    ("INSTALLED", "InstalledVersion"),
    ("FIXED IN", "FixedVersion"),
];

#[derive(Args, Debug)]
pub struct ScanFlags {
    /// Fail if a vulnerability has at least this severity (negligible, low, medium, high or
    /// critical)
    #[arg(long, value_name = "SEVERITY")]
    fail_on: Option<VulnerabilitySeverity>,
    /// With --fail-on, only warn if the database is outdated
    #[arg(long, requires = "fail_on")]
    allow_outdated_db: bool,
    #[command(flatten)]
    list: ListFlags,
    /// Image on this node or in a registry
    image: String,
}

impl ScanFlags {
    /// Prints the findings, and then fails if they or the age of the database violate `--fail-on`.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = request_scan(client, self.image.clone(), ScanOutput::Report).await?;
        let report = response.report.context("the manager returned no report")?;
        let outdated =
            report.database.clone().unwrap_or_default().outdated_warning(SystemTime::now());
        self.print(&response.image, &report, outdated.as_ref())?;

        for warning in &report.warnings {
            output::warning(warning);
        }

        let failing = self.fail_on.map_or(0, |limit| count_from(&report.findings, limit));
        if let Some(outdated) = outdated {
            // An outdated database may miss vulnerabilities, so it cannot prove their absence.
            if self.fail_on.is_some() && failing == 0 && !self.allow_outdated_db {
                bail!("{outdated}, or pass --allow-outdated-db");
            }
            output::warning(outdated);
        }

        if let Some(limit) = self.fail_on
            && failing > 0
        {
            let found = count_text(failing);
            bail!("image {} has {found} of severity {} or higher", self.image, limit.as_str());
        }
        Ok(())
    }

    fn print(&self, image: &str, report: &ScanReport, outdated: Option<&String>) -> Result<()> {
        let rows =
            report.findings.iter().map(|finding| with_finding(Record::new(), finding)).collect();
        let listing = Listing { columns: COLUMNS, rows, quiet_field: "ID" };

        let ListFlags { quiet, table } = &self.list;
        let is_json = table.format.as_deref() == Some("json");
        let document_format = table.output.or(is_json.then_some(OutputFormat::Json));

        // A document has the warnings, which a list without rows could not carry.
        if !quiet && let Some(format) = document_format {
            let built_at = report.database.as_ref().and_then(|database| database.built_at.as_ref());
            let document = Record::new()
                .set("Image", image)
                .set("Packages", report.package_count)
                .set("DatabaseBuiltAt", rfc3339(built_at))
                .set("DatabaseOutdated", outdated.is_some())
                .set("Warnings", report.warnings.iter().chain(outdated).collect::<Vec<_>>())
                .set("Vulnerabilities", listing.public_rows());
            return Ok(output::write_bytes(format.render(&document)?.as_bytes())?);
        }

        listing.print(&self.list)?;
        if table.is_default_table() && !quiet {
            let found = count_text(report.findings.len());
            let packages = report.package_count;
            output::diagnostic(format_args!(
                "{image}: {found} found, packages checked: {packages}"
            ));
        }
        Ok(())
    }
}

/// Has the connected node send an image to the scanners.
pub(super) async fn request_scan(
    client: &Client,
    reference: String,
    output: ScanOutput,
) -> Result<ScanImageResponse> {
    let auth = registry_auth::try_auth_for(&reference).await;
    let request = ScanImageRequest { reference, auth, output: output.into() };
    into_local_response(client.images().scan_image(request).await)
}

fn count_from(findings: &[VulnerabilityFinding], limit: VulnerabilitySeverity) -> usize {
    findings.iter().filter(|finding| finding.severity() >= limit).count()
}

fn count_text(count: usize) -> String {
    format!("{count} {}", if count == 1 { "vulnerability" } else { "vulnerabilities" })
}
