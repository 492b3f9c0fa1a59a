//! `swarmctl image scan`.

use std::collections::BTreeSet;
use std::time::SystemTime;

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::{ScanReport, VulnerabilityFinding, VulnerabilitySeverity};
use swarm_docker_types::time::rfc3339;
use swarm_rpc::{
    ListNodesRequest, ResolveImageRequest, ScanImageRequest, ScanImageResponse, ScanOutput,
};

use crate::client::{Client, call, into_local_response};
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
    /// With --fail-on, only warn of unrated vulnerabilities, and if the scan may have missed
    /// packages or platforms
    #[arg(long, requires = "fail_on")]
    allow_incomplete: bool,
    #[command(flatten)]
    list: ListFlags,
    /// Image on this node or in a registry
    image: String,
}

impl ScanFlags {
    /// Prints the findings, and then fails if they violate `--fail-on`, or if the scan cannot show
    /// that they do not.
    pub async fn run(self, client: &Client) -> Result<()> {
        let response = request_scan(client, self.image.clone(), ScanOutput::Report).await?;
        let mut report = response.report.context("the manager returned no report")?;
        if has_unscanned_platforms(client, &self.image).await {
            let warning = "only the image for this node's platform was scanned: scan it on a node \
                           of each other platform too";
            report.warnings.push(warning.into());
        }
        if report.has_unrated_findings() {
            report.warnings.push("some vulnerabilities are unrated, and can be critical".into());
        }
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
        if self.fail_on.is_some() && !report.warnings.is_empty() && !self.allow_incomplete {
            bail!(
                "the scan of image {} is inconclusive because of the warnings above: to accept \
                 that, pass --allow-incomplete",
                self.image
            );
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

/// Returns whether the image has several platforms, and the nodes several architectures. A worker
/// cannot list the nodes, and an image that no registry has was built for one platform.
async fn has_unscanned_platforms(client: &Client, image: &str) -> bool {
    let Ok(listed) = call!(client, list_nodes, ListNodesRequest::default()) else { return false };
    let platforms =
        listed.nodes.iter().filter_map(|node| node.description.as_ref()?.platform.as_ref());
    let architectures: BTreeSet<_> = platforms.map(|platform| &platform.architecture).collect();
    if architectures.len() < 2 {
        return false;
    }

    let auth = registry_auth::try_auth_for(image).await;
    let request = ResolveImageRequest { reference: image.to_owned(), auth, ..Default::default() };
    let resolved = into_local_response(client.images().resolve_image(request).await);
    resolved.is_ok_and(|resolved| resolved.platforms.len() > 1)
}

fn count_from(findings: &[VulnerabilityFinding], limit: VulnerabilitySeverity) -> usize {
    findings.iter().filter(|finding| finding.severity() >= limit).count()
}

fn count_text(count: usize) -> String {
    format!("{count} {}", if count == 1 { "vulnerability" } else { "vulnerabilities" })
}
